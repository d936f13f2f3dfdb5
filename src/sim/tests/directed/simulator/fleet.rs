//! The simulation of many members without data.

use ringdove_sim::fleet::converge;

#[test]
fn a_fleet_converges() {
    let result = converge(20, 1);
    assert_eq!((result.known_ms.len(), result.false_alarms), (19, 0), "{result}");
    assert!(result.failed_over_ms < 8_000 && result.full_ms < 10_000, "{result}");
}
