//! Integration tests that run nodes as separate processes, and use them as operators and clients would.
//!
//! All tests share one binary, because linking takes longer than most tests. They run side by side, as far as
//! [`ringdove_testkit::permits`] allows.
//!
//! A test is skipped, with a message, if it needs a program that is not installed. With
//! `RINGDOVE_REQUIRE_CLIENTS=1`, the test fails instead. With `RINGDOVE_TEST_THREADS=4`, all nodes run with
//! `--threads 4`, unless a test asks for another number.

mod abandoned_pops;
mod backups;
mod bad_input;
mod blocked_output;
mod browser;
mod catalog;
mod client_caches;
mod client_timeouts;
mod clients;
mod clocks;
mod command_line;
mod command_line_logins;
mod comparing;
mod cross_slot_scripts;
mod crossed_dials;
mod crowds;
mod cut_off;
mod data_directory;
mod databases;
mod default_directory;
mod deploy;
mod differential;
mod differential_scripts;
mod differential_streams;
mod distributed;
mod embedded;
mod embedding;
mod endings;
mod examples;
mod expiring_fields;
mod exporting;
mod failover;
mod few_files;
mod forming;
mod fragmentation;
mod full_disks;
mod goodbyes;
mod guarded_copies;
mod importing;
mod instructions;
mod joining;
mod key_groups;
mod key_types;
mod large_collections;
mod large_transactions;
mod leaving;
mod levels;
mod limits;
mod logins;
mod long_scripts;
mod long_work;
mod manual;
mod memory_limit;
mod memory_of_results;
mod module_limits;
mod module_types;
mod monitoring;
mod notifications;
mod observers;
mod offline;
mod olric;
mod operators;
mod out_of_service;
mod outages;
mod overload;
mod pubsub;
mod redis_files;
mod redis_source;
mod released;
mod resizing;
mod resp_tls;
mod returning;
mod security;
mod sentinel;
mod service_manager;
mod set_aside;
mod settings_for_clients;
mod setup;
mod slow_disk;
mod standalone;
mod standby_upgrades;
mod storms;
mod survival;
mod threads;
mod typed;
mod users;
mod voters;
mod web_service;
