//! The crate `ringdove-client` of versions 0.2.0 to 0.5.0 exports the same items as `ringdove`, under the same paths. The other
//! tests use the items through `ringdove`.

/// Compiles only if each path names the same type in both crates.
macro_rules! same_types {
    ($($($name:ident)::+ $(<$($argument:ty),+>)?,)+) => {$(
        const _: fn(ringdove_client::$($name)::+ $(<$($argument),+>)?) -> ringdove::$($name)::+ $(<$($argument),+>)? = |it| it;
    )+};
}

// `ringdove` re-exports the modules `client`, `codec`, `error` and `map` as a whole, so one item stands for each of them.
same_types! {
    Client, ClientConfig, Error, Event, Map<str, u64, ringdove::Client>, Message, Script, Subscription,
    Transaction<ringdove::Client>, JsonMap<str, u64>, LockGuard,
    client::Client, client::ClientConfig, codec::Json, error::Error, map::Script, map::Transaction<ringdove::Client>,
    types::ClusterSettings, types::ClusterView, types::Epoch, types::FilesError, types::Incarnation, types::MapDefaults,
    types::MapId, types::NodeId, types::PartitionId, types::Reply, types::ReplyError, types::ReplyLimits, types::Role,
    types::Secret, types::SecretError, types::Sequence, types::Slot, types::Survival, types::TableVersion,
    types::TlsError, types::Trust, types::Version, types::ViewMember,
}

#[test]
fn both_crates_have_the_same_callers() {
    fn is_caller<C: ringdove_client::Caller>() {}
    is_caller::<ringdove::embed::LocalCaller>();
}
