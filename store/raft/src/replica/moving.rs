//! Members whose address differs from that in the membership, for example after a machine got another one.

use std::time::Duration;

use super::Replica;
use crate::message::Request;
use crate::peer::Peer;

/// How long a server may take to confirm its identity, on a new connection: four round trips.
const HELLO: Duration = Duration::from_secs(6);

impl Replica {
    /// The members whose current address differs from that in the membership, with the current one.
    pub fn moved(&self) -> Vec<Peer> {
        self.inner.network.moved(self.members())
    }

    /// Changes the address that this server's requests give as its own.
    pub fn set_address(&self, address: String) {
        *self.inner.network.address() = address;
    }

    /// Finds out which other member is at `address`, and sends requests for it there from now on. That member learns
    /// this server's address from the request.
    pub async fn find(&self, address: &str) -> Option<Peer> {
        let (network, own) = (&self.inner.network, self.inner.identity.node);
        for member in self.members().into_iter().filter(|member| member.id != own) {
            let there = Peer { address: address.to_owned(), ..member.clone() };
            if network.ask_there(&there, &Request::Hello, HELLO).await.is_ok() {
                network.moves(member.id, member.address, address.to_owned());
                return Some(there);
            }
        }
        None
    }
}
