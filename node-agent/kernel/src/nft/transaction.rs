//! Commits one nftables transaction: either all changes take effect, or none, and the error names the element at fault.

use std::collections::BTreeSet;
use std::io;

use litek8s_nft::{Change, Key, Value};

use super::constants::{BATCH_BEGIN, BATCH_END, SUBSYSTEM};
use super::dialect::Dialect;
use super::encode::{Encoder, Sent};
use crate::KernelError;
use crate::wire::{Answer, NLM_F_ACK, NLM_F_REQUEST, NetfilterSocket, Writer, messages};

/// Commits `changes` to the table with this name.
///
/// # Errors
/// [`KernelError::Refused`] names the change or element that was rejected.
pub(super) fn commit(
    socket: &mut NetfilterSocket,
    dialect: Dialect,
    table: &str,
    changes: &[Change],
) -> Result<(), KernelError> {
    let mut batch = Encoder { table, dialect, writer: Writer::default(), sent: Vec::new() };
    // When the kernel rejects the transaction as a whole, its answer carries this message's sequence number.
    batch.writer.message(BATCH_BEGIN, NLM_F_REQUEST, 0, (0, SUBSYSTEM), |_| {});
    for change in changes {
        check(dialect, table, change)?;
        batch.change(change);
    }
    // Fixed rules come last, when the sets and chains exist that they refer to.
    let deleted: BTreeSet<&String> = changes
        .iter()
        .filter_map(|change| if let Change::DeleteChain(chain) = change { Some(chain) } else { None })
        .collect();
    for change in changes {
        if let Change::AddChain(chain, _) | Change::FlushChain(chain) = change
            && !deleted.contains(chain)
        {
            batch.fixed_rules(change, chain);
        }
    }
    let Some(last) = batch.sent.last() else { return Ok(()) };
    // One acknowledgement is enough, but older kernels send none for the end of a batch.
    batch.writer.add_flags(last.start, NLM_F_ACK);
    let last = batch.sequence();
    batch.writer.message(BATCH_END, NLM_F_REQUEST, last.saturating_add(1), (0, SUBSYSTEM), |_| {});

    socket.discard_answers();
    socket.send(&batch.writer.bytes)?;
    let mut acknowledged = false;
    let mut refused: Option<Answer> = None;
    // The kernel handles the batch within `send`, so all answers are already queued.
    while let Some(datagram) = socket.receive(false)? {
        for answer in messages(datagram).filter_map(|message| Answer::of(&message)) {
            match answer.errno {
                0 => acknowledged |= answer.sequence == last,
                _ if refused.is_none() => refused = Some(answer),
                _ => {}
            }
        }
    }
    match refused {
        Some(answer) => Err(refusal(dialect, &at_fault(table, &answer, &batch.sent), answer.error())),
        None if acknowledged => Ok(()),
        None => Err(KernelError::Malformed("nftables")),
    }
}

/// The model has no families, and calls every table `inet`. The error names the one that `nft list` finds.
fn refusal(dialect: Dialect, what: &str, source: io::Error) -> KernelError {
    KernelError::Refused { what: what.replacen("inet", dialect.family_name(), 1), source }
}

/// Refuses an element of the wrong type. The kernel knows only sizes, and would take a range for its first value.
fn check(dialect: Dialect, table: &str, change: &Change) -> Result<(), KernelError> {
    let (Change::AddElements(_, kind, elements) | Change::DeleteElements(_, kind, elements)) = change else {
        return Ok(());
    };
    let adding = matches!(change, Change::AddElements(..));
    let misfit =
        elements.iter().find(|(key, value)| !kind.admits_key(key) || adding && !kind.admits_value(value));
    misfit.map_or(Ok(()), |(key, value)| {
        let source = io::Error::new(io::ErrorKind::InvalidInput, format!("the set is declared as `{kind}`"));
        Err(refusal(dialect, &for_one(table, change, key, value), source))
    })
}

/// The change that the kernel's error is about, reduced to one element where it names one.
fn at_fault(table: &str, answer: &Answer, sent: &[Sent<'_>]) -> String {
    let index = usize::try_from(answer.sequence).ok().and_then(|sequence| sequence.checked_sub(1));
    let Some(sent) = index.and_then(|index| sent.get(index)) else {
        return format!("transaction on nftables table inet {table}");
    };
    // The element at fault is the last one that begins before the reported offset. An error about the set has none, and
    // then the first element stands for thousands.
    let fault = answer.offset.unwrap_or_default();
    match sent.elements.iter().rfind(|(start, ..)| *start <= fault).or(sent.elements.first()) {
        Some((_, key, value)) => for_one(table, sent.change, key, value),
        None => sent.change.display(table).to_string(),
    }
}

/// The text of a change of elements, for this element alone.
fn for_one(table: &str, change: &Change, key: &Key, value: &Value) -> String {
    let one = [(key.clone(), value.clone())].into();
    let reduced = if let Change::AddElements(set, kind, _) = change {
        Change::AddElements(set.clone(), kind.clone(), one)
    } else if let Change::DeleteElements(set, kind, _) = change {
        Change::DeleteElements(set.clone(), kind.clone(), one)
    } else {
        change.clone()
    };
    reduced.display(table).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Netns, TableWriter};

    #[test]
    fn a_refusal_names_the_family_of_its_table() {
        let namespace = Netns::unnamed().unwrap();
        let families = [
            (Dialect::Plain, "inet"),
            (Dialect::Ports, "bridge"),
            (Dialect::Forwarding, "netdev"),
            (Dialect::Arp, "arp"),
        ];
        for (dialect, family) in families {
            let mut writer = TableWriter::open_as(&namespace, "cabinet", dialect).unwrap();
            let error = writer.apply(&[Change::DeleteChain("absent".into())]).unwrap_err();
            let KernelError::Refused { what, .. } = &error else { panic!("{error}") };
            assert_eq!(*what, format!("delete chain {family} cabinet absent"));
        }
    }
}
