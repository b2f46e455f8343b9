//! Lets another component see the addresses in an answer before the client does.

use std::fmt;
use std::net::IpAddr;

use futures::future::BoxFuture;
use hickory_proto::op::Query;
use hickory_proto::rr::RData;

use crate::message::Answer;
use crate::name;

/// Is told about answers with addresses. Its methods are called on the DNS server's thread, and must not block.
pub trait AnswerObserver: fmt::Debug + Send + Sync {
    /// Whether it wants to see the answers to this client.
    fn follows(&self, client: IpAddr) -> bool;

    /// Is called before `client` is told these `addresses`, which are valid for `ttl` seconds. `names` are the name that it
    /// asked for and its aliases, in lower case. The answer waits for the future, if there is one. The same answer may be
    /// reported twice.
    fn observe(
        &self,
        client: IpAddr,
        names: &[String],
        addresses: &[IpAddr],
        ttl: u32,
    ) -> Option<BoxFuture<'static, ()>>;
}

/// Reports an answer, and returns what it has to wait for.
pub(crate) fn report(
    observer: &dyn AnswerObserver,
    client: IpAddr,
    query: &Query,
    answer: &Answer,
) -> Option<BoxFuture<'static, ()>> {
    let client = Some(client.to_canonical()).filter(|client| observer.follows(*client))?;
    let (mut names, mut addresses, mut ttl) = (vec![name::text(&query.name)], Vec::new(), 0);
    for record in &answer.answers {
        if let RData::CNAME(target) = &record.data {
            names.push(name::text(&target.0));
        } else if let Some(address) = record.data.ip_addr() {
            addresses.push(address);
            ttl = ttl.max(record.ttl);
        }
    }
    if addresses.is_empty() { None } else { observer.observe(client, &names, &addresses, ttl) }
}
