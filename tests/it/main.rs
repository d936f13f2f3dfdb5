//! Whole nodes as processes of their own, used as people and programs use them: started, joined,
//! loaded, killed, stopped, misused.
//!
//! One binary, as linking it takes longer than most of its tests. Tests that start nodes take
//! turns (see [`harness::cluster`]): what they time would otherwise measure each other.
//!
//! A test that needs a program which isn't installed says that it skips; with
//! `RINGDOVE_REQUIRE_CLIENTS=1` it fails.

mod harness;

mod backups;
mod bad_input;
mod blocked_output;
mod browser;
mod clients;
mod clocks;
mod command_line;
mod comparing;
mod crowds;
mod data_directory;
mod databases;
mod deploy;
mod differential;
mod examples;
mod expiring_fields;
mod failover;
mod few_files;
mod forming;
mod full_disks;
mod fuzz_smoke;
mod golden;
mod goodbyes;
mod instructions;
mod joining;
mod large_collections;
mod leaving;
mod levels;
mod manual;
mod model;
mod monitoring;
mod notifications;
mod offline;
mod olric;
mod outages;
mod pubsub;
mod released;
mod resp_tls;
mod returning;
mod security;
mod service_manager;
mod set_aside;
mod slow_disk;
mod tidy;
mod voters;
