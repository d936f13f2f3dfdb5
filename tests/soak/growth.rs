//! Decides whether a node's use of a resource is flat.
//!
//! Single samples vary with the bursts, the sizes and the journal's compaction, so the check compares two long periods.

use ringdove_testkit::usage;
use std::io;
use std::path::Path;

/// What a node uses at one moment.
#[derive(Clone, Copy)]
pub struct Sample {
    memory_mib: f64,
    descriptors: f64,
    disk_mib: f64,
}

impl Sample {
    pub fn take(pid: u32, directory: &Path) -> io::Result<Sample> {
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        Ok(Sample {
            memory_mib: mib(usage::resident_bytes(pid)?),
            descriptors: usage::descriptors(pid)? as f64,
            disk_mib: mib(usage::disk_bytes(directory)?),
        })
    }
}

pub struct Resource {
    name: &'static str,
    read: fn(&Sample) -> f64,
    /// Reduces the figures of a period to one level.
    level: fn(Vec<f64>) -> f64,
    /// How far the level may rise.
    tolerance: f64,
}

pub const RESOURCES: [Resource; 3] = [
    Resource { name: "memory (MiB)", read: |sample| sample.memory_mib, level: mean, tolerance: 4.0 },
    // A slow machine keeps the crowds connected for longer, whereas a leak also shows between the crowds.
    Resource { name: "descriptors", read: |sample| sample.descriptors, level: lowest_decile, tolerance: 2.0 },
    // The journal grows and shrinks by segments of 32 MiB, and a period ends anywhere in a tooth of that sawtooth.
    Resource { name: "disk (MiB)", read: |sample| sample.disk_mib, level: mean, tolerance: 16.0 },
];

fn mean(figures: Vec<f64>) -> f64 {
    figures.iter().sum::<f64>() / figures.len() as f64
}

fn lowest_decile(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 10]
}

impl Resource {
    /// The name, and the figure of each sample.
    pub fn describe(&self, samples: &[Sample]) -> String {
        format!("{} {:3.0?}", self.name, samples.iter().map(self.read).collect::<Vec<f64>>())
    }

    /// Describes the change between two periods. The description is an error if the use has grown.
    pub fn compare(&self, earlier: &[Sample], later: &[Sample]) -> Result<String, String> {
        let Resource { name, read, level, tolerance } = self;
        let [before, after] = [earlier, later].map(|all| level(all.iter().map(read).collect()));
        let figures = format!("{name} went from {before:.1} to {after:.1}, and may rise by {tolerance}");
        if after <= before + tolerance { Ok(figures) } else { Err(figures) }
    }
}

#[test]
fn a_sawtooth_is_flat_unless_it_hides_a_leak() {
    for (leak, is_flat) in [(0.0, true), (0.02, false)] {
        let sample = |time: u32| {
            let level = f64::from(time % 47) / 2.0 + leak * f64::from(time);
            Sample { memory_mib: 100.0 + level, descriptors: 30.0 + level, disk_mib: 200.0 + 4.0 * level }
        };
        let samples: Vec<Sample> = (0..600).map(sample).collect();
        for resource in RESOURCES {
            let verdict = resource.compare(&samples[..300], &samples[300..]);
            assert_eq!(verdict.is_ok(), is_flat, "{verdict:?}");
        }
    }
}
