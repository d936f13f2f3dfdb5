//! Draws the last results of the other benchmarks as `docs/img/bench.svg` and `docs/img/commands.svg`.
//!
//! `cargo bench` runs benchmarks in alphabetical order, so the name makes this one run last. To run it alone,
//! use `cargo bench --bench zz_chart`.

use ringdove_testkit::bench::chart::{Bar, Panel, svg};
use ringdove_testkit::bench::{Failure, results};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn replication() -> Panel {
    let kept = results::kept("replication");
    let bars = list(&kept).iter().map(|row| {
        let per_second = number(&row["per_second"]);
        Bar {
            label: format!("{:.0} under way", number(&row["under_way"])),
            value: per_second,
            shown: format!("{:.1} k/s, {:.1} µs", per_second / 1e3, number(&row["cpu_us"])),
            is_ours: true,
        }
    });
    Panel {
        title: "Replicated writes a second, and their CPU".to_owned(),
        note: "two nodes over QUIC".to_owned(),
        bars: bars.collect(),
        reference: None,
    }
}

fn streaming() -> Panel {
    let kept = results::kept("streaming");
    let bars = list(&kept).iter().enumerate().map(|(index, row)| {
        let (speed, cost) = (number(&row["mb_per_second"]), number(&row["cpu_ns_per_byte"]));
        let (label, shown) = (text(&row["what"]), format!("{speed:.0} MB/s, {cost:.1} ns/B"));
        Bar { label, value: speed, shown, is_ours: index > 0 }
    });
    Panel {
        title: "A full copy to a node that joins".to_owned(),
        note: "beside bare QUIC with the same settings; CPU of both processes".to_owned(),
        bars: bars.collect(),
        reference: None,
    }
}

fn forwarding() -> Panel {
    let kept = results::kept("forwarding");
    let bars = list(&kept).iter().map(|row| {
        let (path, under_way) = (text(&row["path"]), number(&row["under_way"]));
        let cpu_us = number(&row["cpu_us"]);
        Bar {
            label: format!("{path}, {under_way:.0} under way"),
            value: cpu_us,
            shown: format!("{cpu_us:.1} µs, p50 {:.2} ms", number(&row["p50_us"]) / 1e3),
            is_ours: path == "forwarded",
        }
    });
    Panel {
        title: "GETs asked of the wrong node: CPU of both nodes".to_owned(),
        note: "two nodes; local is asked of the primary itself".to_owned(),
        bars: bars.collect(),
        reference: None,
    }
}

fn front_end() -> Panel {
    let kept = results::kept("resp");
    let bars = list(&kept).iter().filter(|row| number(&row["at_a_time"]) != 1.0).map(|row| {
        let ns = number(&row["engine_ns"]);
        Bar {
            label: format!("{}, {:.0} at a time", text(&row["command"]), number(&row["at_a_time"])),
            value: ns,
            shown: format!("{ns:.0} ns, decode {:.0}", number(&row["decode_ns"])),
            is_ours: true,
        }
    });
    Panel {
        title: "From bytes to bytes without a socket".to_owned(),
        note: "decode, session and engine of one node, 1 M keys".to_owned(),
        bars: bars.collect(),
        reference: None,
    }
}

fn embedded() -> Panel {
    let kept = results::kept("embedded");
    let bars = list(&kept).iter().filter(|row| number(&row["keys"]) == 1e6).map(|row| {
        let (store, ns) = (text(&row["store"]), number(&row["cpu_ns"]));
        Bar {
            label: format!("{}, {store}", text(&row["method"])),
            value: ns,
            shown: format!("{ns:.0} ns, two callers {:.1} ×", number(&row["gain_of_two"])),
            is_ours: store.starts_with("ringdove"),
        }
    });
    Panel {
        title: "Calls of an embedded node: CPU time".to_owned(),
        note: "one node beside hash maps in the same process, 1 M keys".to_owned(),
        bars: bars.collect(),
        reference: None,
    }
}

/// The beginnings of the cases of `command_costs` that the chart always shows.
const EVERYDAY: &str = "GET k, SET out$0 v, MGET, INCR k, DEL out, EXISTS, EXPIRE hash, HGET hash, HSET hash, HGETALL, HINCRBY hash, \
    LPUSH list, RPOP list, LRANGE list 0 -1, LMOVE, LREM list -1, SADD, SISMEMBER, SMEMBERS, SINTER set few, ZADD, ZSCORE, \
    ZRANGE zset 0 -1, ZPOPMIN, XADD stream *, XRANGE stream $5 +, XREADGROUP GROUP behind, XACK, PFADD, PFCOUNT, SETBIT, BITCOUNT, \
    GEOSEARCH places FROMLONLAT 1, SCAN 0, RENAME out, EVALSHA 1";
/// The chart also shows this many of the highest ratios.
const WORST_COUNT: usize = 8;
/// The bars of higher ratios are cut off.
const DRAWN_RATIO_MAX: f64 = 3.0;

/// One panel for the commands that take less time than in Valkey, and one for the others.
fn commands() -> [Panel; 2] {
    let kept = results::kept("everyday");
    let rows: &[Value] = list(&kept);
    let first_of = |start: &str| rows.iter().position(|row| text(&row["command"]).starts_with(start));
    let shown: BTreeSet<usize> =
        EVERYDAY.split(", ").filter_map(first_of).chain(0..WORST_COUNT.min(rows.len())).collect();
    let bars = shown.iter().rev().map(|&at| {
        let (command, ratio) = (text(&rows[at]["command"]), number(&rows[at]["ratio"]));
        let words =
            command.split(' ').take_while(|word| word.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'_')));
        let label: String = words.collect::<Vec<_>>().join(" ");
        Bar { label, value: ratio.min(DRAWN_RATIO_MAX), shown: format!("{ratio:.2}"), is_ours: ratio < 1.0 }
    });
    let (faster, slower): (Vec<Bar>, Vec<Bar>) = bars.partition(|bar| bar.is_ours);
    let note: &str =
        "CPU time relative to Valkey, which the line marks; one node, values of 100 elements, pipeline 16";
    let panel =
        |title: &str, note: String, bars| Panel { title: title.to_owned(), note, bars, reference: Some(1.0) };
    [
        panel("Less CPU time than Valkey", note.to_owned(), faster),
        panel("More CPU time than Valkey", format!("{note}; bars end at {DRAWN_RATIO_MAX}"), slower),
    ]
}

fn draw(name: &str, panels: &[Panel]) -> Result<(), Failure> {
    if panels.iter().all(|panel| panel.bars.is_empty()) {
        println!("nothing was measured yet for {name}");
        return Ok(());
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/img").join(name);
    std::fs::create_dir_all(path.parent().unwrap_or(&path))?;
    std::fs::write(&path, svg(panels))?;
    println!("{}", path.display());
    Ok(())
}

fn bench() -> Result<(), Failure> {
    draw("bench.svg", &[embedded(), front_end(), replication(), forwarding(), streaming()])?;
    draw("commands.svg", &commands())
}

fn main() {
    results::run("chart", bench);
}
