//! Measures the CPU time that servers spend on a load.

use super::Failure;
use crate::bench::rig::load::Load;
use crate::bench::rig::redis_benchmark::RedisBenchmark;
use crate::bench::rig::servers::{Server, cpu_us_of};
use std::net::SocketAddr;

/// One side of a comparison: the address that receives the load, and all server processes that take part.
pub struct Side<'a> {
    pub at: SocketAddr,
    pub servers: Vec<&'a Server>,
}

/// The result of a load.
#[derive(Clone, Copy)]
pub struct Cost {
    /// Processor time of all servers, per operation.
    pub cpu_us: f64,
    pub per_second: f64,
}

impl Side<'_> {
    /// Sends a load and measures its cost.
    pub async fn cost(&self, load: &impl Workload) -> Result<Cost, Failure> {
        let cpu = || cpu_us_of(self.servers.iter().copied());
        let before = cpu();
        let per_second = load.send(self.at).await?;
        Ok(Cost { cpu_us: (cpu() - before) / load.requests() as f64, per_second })
    }
}

/// A load that a separate process sends.
pub(crate) trait Workload {
    /// Number of commands.
    fn requests(&self) -> u64;

    /// Sends the commands. Returns the number of commands answered per second.
    async fn send(&self, at: SocketAddr) -> Result<f64, Failure>;
}

impl Workload for RedisBenchmark {
    fn requests(&self) -> u64 {
        self.requests
    }

    async fn send(&self, at: SocketAddr) -> Result<f64, Failure> {
        Ok(self.run(at).await?)
    }
}

impl Workload for Load {
    fn requests(&self) -> u64 {
        self.requests
    }

    async fn send(&self, at: SocketAddr) -> Result<f64, Failure> {
        Ok(self.run(at).await?.per_second)
    }
}
