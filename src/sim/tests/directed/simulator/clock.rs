//! The clocks of simulated machines.

use ringdove_sim::clock::Clock;

#[test]
fn true_us_is_the_inverse_of_read() {
    for rate_ppm in [-15_000, -3, 0, 7, 15_000] {
        let clock = Clock { boot_us: 12_345, rate_ppm, wall_ahead_ms: -60_000 };
        for true_us in [0, 1, 999, 1_000_000, 77_777_777] {
            let mono_us = clock.read(true_us).mono_us;
            let asked_us = clock.true_us(mono_us);
            assert!(asked_us <= true_us && clock.read(asked_us).mono_us >= mono_us, "{clock:?}");
        }
    }
}
