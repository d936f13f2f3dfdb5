//! Directed tests: each one leads a simulated cluster into one particular situation, and checks the result.
//!
//! Many tests inject mutants, so a release build needs the feature `mutants`.

mod blocking;
mod bootstrap;
mod catalog;
mod clients;
mod clocks;
mod closing;
mod collection;
mod data_types;
mod database;
mod destroyed_map;
mod disks;
mod distributed;
mod eviction;
mod eviction_order;
mod expiring_field;
mod expiry;
mod flow_control;
mod forwarding;
mod handshakes;
mod inboxes;
mod join;
mod journal;
mod lanes;
mod large_clusters;
mod large_values;
mod latency;
mod learners;
mod lease;
mod leave;
mod level;
mod loads;
mod loss;
mod lost_directory;
mod memory;
mod model;
mod mutants;
mod notifications;
mod offline;
mod paged_strings;
mod pair;
mod partial;
mod pause;
mod pipelines;
mod pop;
mod pubsub;
mod recovery;
mod refusal;
mod repeats;
mod replica_count;
mod replica_reads;
mod resizing;
mod reuse;
mod script;
mod script_jobs;
mod sharing;
mod simulator;
mod slow_links;
mod split;
mod stale_acks;
mod stand_in;
mod standby;
mod stop;
mod stream;
mod subscribers;
mod succession;
mod surveys;
mod takeover;
mod transaction;
mod users;
mod voter;
mod zones;

/// With the system allocator, the simulations would spend a tenth of their time on allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
