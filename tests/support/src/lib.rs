//! What the tests, the benchmarks and the example `chaos` share.
//!
//! The harness for real processes has three layers:
//!
//! - A [`child::Child`] is any program that a test has started. [`program`] finds the builds of ringdove, and [`tools`]
//!   finds other people's programs.
//! - A [`process::Process`] is a node whose addresses are known.
//! - A [`cluster::Cluster`] is a list of nodes on free ports of loopback, which suits most tests. [`hosts::Hosts`] gives
//!   each node an address in a [`network`] whose links can fail.
//!
//! Tests run side by side, and [`permits`] limits how many of them run nodes. [`resp`], [`http`], [`tls`], [`load`] and [`clients`]
//! are clients. [`failover`] and [`outages`] kill nodes under load, and [`usage`] measures a node's resources.
//! [`faults`] contains the fault runs, and the one runner, clients and checks that [`load`] and the operators' scenarios
//! in [`operations`] use too. [`manual`] runs the commands of a page.
//!
//! The remaining modules start no node: [`command_stream`] generates random commands, and [`fuzz`] checks the decoders.
//! [`project`] lists the project's files, and [`mod@bench`] serves the benchmarks.
#![forbid(unsafe_code)]

pub mod bench;
pub mod child;
pub mod clients;
pub mod cluster;
pub mod command_stream;
pub mod failover;
pub mod fake_clock;
pub mod faults;
pub mod fuzz;
pub mod hosts;
pub mod http;
pub mod load;
pub mod manual;
pub mod network;
pub mod operations;
pub mod outages;
pub mod permits;
pub mod ports;
pub mod process;
pub mod program;
pub mod project;
pub mod redis_server;
pub mod resp;
pub mod throttle;
pub mod tls;
pub mod tools;
pub mod usage;
pub mod wait;
