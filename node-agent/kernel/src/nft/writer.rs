//! The one way to an nftables table of ours: read it, change it, and learn that somebody else did.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use litek8s_nft::{Change, Datum, Elements, SetType, Table, Value, diff};

use super::dialect::Dialect;
use super::inspect::{Counters, counters};
use super::read::{ATTEMPTS, read_elements, read_table, read_types};
use super::transaction::commit;
use super::watch::{Events, Scope, TableWatch};
use crate::wire::NetfilterSocket;
use crate::{KernelError, Netns};

/// The owner of one table of family `inet`. It keeps no copy of the table, which stays when the writer is dropped.
///
/// Its calls block until the kernel has answered. Keep a writer open: it sees only the changes made since then, and
/// closing it waits for the kernel to free what was deleted.
pub struct TableWriter {
    name: String,
    dialect: Dialect,
    socket: NetfilterSocket,
    events: Arc<Events>,
    watch: TableWatch,
    /// The revision of the events at the last read.
    read_at: u64,
}

impl TableWriter {
    /// Opens the sockets inside `namespace`. The table need not exist.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open(namespace: &Netns, name: &str) -> Result<Self, KernelError> {
        Self::open_as(namespace, name, Dialect::Plain)
    }

    /// Like [`open`](Self::open), for a table with chains that log. Each chain whose name begins with
    /// [`LOG_CHAIN_PREFIX`](crate::LOG_CHAIN_PREFIX) must be empty in the model. The writer gives it one rule, which
    /// sends a packet a second, after a burst of five, to the [`PacketLog`](crate::PacketLog) of `group`.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open_logging(namespace: &Netns, name: &str, group: u16) -> Result<Self, KernelError> {
        Self::open_as(namespace, name, Dialect::Logging(group))
    }

    pub(super) fn open_as(namespace: &Netns, name: &str, dialect: Dialect) -> Result<Self, KernelError> {
        let socket = NetfilterSocket::open(namespace)?;
        let port = socket.port();
        let events = Arc::new(
            namespace
                .run(|| Events::subscribe(Scope::Table(dialect.family(), name.to_owned()), port))?
                .map_err(KernelError::Socket)?,
        );
        Ok(Self {
            name: name.to_owned(),
            dialect,
            socket,
            watch: TableWatch::new(events.clone()),
            events,
            read_at: 0,
        })
    }

    /// Makes the kernel's table equal to `desired`, in one transaction with the fewest changes, and returns these.
    ///
    /// # Errors
    /// When the kernel refuses a change, and then nothing has changed; or when `desired` has another name.
    pub fn sync(&mut self, desired: &Table) -> Result<Vec<Change>, KernelError> {
        if desired.name != self.name {
            let source =
                io::Error::new(ErrorKind::InvalidInput, format!("this is the writer of {}", self.name));
            return Err(KernelError::Refused { what: format!("write table inet {}", desired.name), source });
        }
        self.converge(Some(desired))
    }

    /// Deletes the table with its contents; a missing table is no error.
    ///
    /// # Errors
    /// When the kernel refuses it.
    pub fn remove(&mut self) -> Result<(), KernelError> {
        self.events.handle(self.events.revision());
        match self.apply(&[Change::DeleteTable]) {
            Err(KernelError::Refused { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Commits these changes in one transaction. The table is not read, so its size does not matter.
    ///
    /// # Errors
    /// When the kernel refuses a change. Nothing has changed then, and the table is probably not as the caller assumed:
    /// [`sync`](Self::sync) is the cure.
    pub fn apply(&mut self, changes: &[Change]) -> Result<(), KernelError> {
        commit(&mut self.socket, self.dialect, &self.name, changes)
    }

    /// Reads the table, without the elements of dynamic sets; `None` if there is none.
    ///
    /// # Errors
    /// When it cannot be read, or another program changes it all the time.
    pub fn read(&mut self) -> Result<Option<Table>, KernelError> {
        for _ in 0..ATTEMPTS {
            self.read_at = self.events.revision();
            let table = read_table(&mut self.socket, self.dialect, &self.name);
            if !self.is_outdated() {
                return table;
            }
        }
        Err(KernelError::Interrupted("nftables"))
    }

    /// Reads the elements of one set, also of a dynamic one. A missing set has none.
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn elements(&mut self, set: &str) -> Result<Elements, KernelError> {
        Ok(self.read_set(set)?.map(|(_, elements)| elements).unwrap_or_default())
    }

    /// Reads what [`Table::with_revision`] has recorded, if anything.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn revision(&mut self) -> Result<Option<u32>, KernelError> {
        let key = self.elements(Table::REVISION)?.into_keys().next().unwrap_or_default();
        Ok(if let [Datum::Mark(revision)] = key[..] { Some(revision) } else { None })
    }

    /// Deletes the elements of a dynamic set that `stale` selects, and returns how many these were.
    ///
    /// # Errors
    /// When the set cannot be read, or the kernel refuses the deletion.
    pub fn evict(
        &mut self,
        set: &str,
        mut stale: impl FnMut(&[Datum], &Value) -> bool,
    ) -> Result<usize, KernelError> {
        let mut result = Ok(0);
        for _ in 0..ATTEMPTS {
            let Some((kind, mut elements)) = self.read_set(set)? else { return Ok(0) };
            elements.retain(|key, value| stale(key, value));
            let count = elements.len();
            // Deleting an element that has just expired would fail the transaction, so each is added first. That fails
            // only if a packet has meanwhile given the key another value, or taken the last free place.
            let add = Change::AddElements(set.to_owned(), kind.clone(), elements.clone());
            result =
                self.apply(&[add, Change::DeleteElements(set.to_owned(), kind, elements)]).map(|()| count);
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// The counters of each chain that has rules; empty without the table.
    ///
    /// # Errors
    /// When the rules cannot be read.
    pub fn counters(&mut self) -> Result<BTreeMap<String, Counters>, KernelError> {
        counters(&mut self.socket, self.dialect.family(), &self.name)
    }

    /// Returns when another program has changed the table, so that it needs a [`sync`](Self::sync). The writer's own
    /// changes never count. See [`TableWatch::changed`]; needs a tokio runtime.
    pub async fn changed(&mut self) {
        self.watch.changed().await;
    }

    /// A way to wait for changes while the writer is used elsewhere. Each change is reported once, so only one task
    /// should wait.
    pub fn watch(&self) -> TableWatch {
        TableWatch::new(self.events.clone())
    }

    /// The netlink address from which the writer's transactions come.
    pub(crate) fn port(&self) -> u32 {
        self.socket.port()
    }

    /// Whether another program may have changed the table since the last read began.
    pub(crate) fn is_outdated(&self) -> bool {
        self.events.revision() != self.read_at
    }

    /// A change of this table as a command of `nft`.
    pub(super) fn describe(&self, change: &Change) -> String {
        change.display(&self.name).to_string().replacen("inet", self.dialect.family_name(), 1)
    }

    /// [`sync`](Self::sync), where `None` stands for no table.
    pub(crate) fn converge(&mut self, desired: Option<&Table>) -> Result<Vec<Change>, KernelError> {
        for _ in 0..ATTEMPTS {
            let changes = diff(desired, self.read()?.as_ref());
            self.events.handle(self.read_at);
            match self.apply(&changes) {
                Err(_) if self.is_outdated() => {}
                applied => return applied.map(|()| changes),
            }
        }
        Err(KernelError::Changed)
    }

    fn read_set(&mut self, set: &str) -> Result<Option<(SetType, Elements)>, KernelError> {
        let types = read_types(&mut self.socket, self.dialect.family(), &self.name)?;
        let Some((_, kind)) = types.into_iter().find(|(name, _)| name == set) else { return Ok(None) };
        let elements = read_elements(&mut self.socket, self.dialect.family(), &self.name, set, &kind)?;
        Ok(Some((kind, elements.ok_or(KernelError::Malformed("the elements of an nftables set"))?)))
    }
}

impl fmt::Debug for TableWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableWriter").field("name", &self.name).finish_non_exhaustive()
    }
}
