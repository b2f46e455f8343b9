//! The ticket that a node needs for a repository of which another node is in charge.

use crate::backup::endpoint::Endpoint;
use crate::backup::repository::Repository;
use crate::peer::{Grant, Purpose};

impl Grant {
    /// The node that passes `repository` on to `holder`, and what to ask it for, unless `holder` needs no ticket. Only a
    /// directory can be limited by `may_append`, because a remote repository's own server decides who may write.
    pub fn to_repository<'a>(
        repository: &'a Repository,
        holder: &str,
        may_append: bool,
    ) -> Option<(&'a str, Self)> {
        let (keeper, location) =
            (repository.keeper().filter(|it| *it != holder)?, repository.location.clone());
        let purpose = match (repository.is_folder(), may_append) {
            (true, true) => Purpose::AppendRepository { path: location },
            (true, false) => Purpose::ReadRepository { path: location },
            (false, _) => Endpoint::of(&location).map(|_| Purpose::ReachRepository { location })?,
        };
        Some((keeper, Self::new(holder, purpose)))
    }
}
