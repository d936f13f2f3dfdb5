//! Geohashes, which encode coordinates as 52-bit numbers, and the grid cells into which they divide the earth.
//!
//! A geohash interleaves the bits of the latitude and the longitude. Nearby locations therefore usually have similar
//! numbers, and each cell is a contiguous range of numbers. The numbers are the same that Redis stores as scores in
//! sorted sets. The order of the floating-point operations also follows Redis, because the last bits depend on it.

use std::ops::Range;

/// The number of bits per coordinate in a geohash.
const STEPS_MAX: u32 = 26;
const LONGITUDE_MAX: f64 = 180.0;
/// The latitude at which the square Mercator projection ends.
const LATITUDE_MAX: f64 = 85.051_128_78;
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// Half the circumference of the earth in the projection.
const HALF_WAY_M: f64 = 20_037_726.37;
const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";

/// A location on the earth, in degrees.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct GeoPoint {
    pub longitude: f64,
    pub latitude: f64,
}

impl GeoPoint {
    /// Creates a location. Returns `None` if the coordinates are outside the range that geohashes can encode.
    pub fn new(longitude: f64, latitude: f64) -> Option<GeoPoint> {
        let is_valid = longitude.abs() <= LONGITUDE_MAX && latitude.abs() <= LATITUDE_MAX;
        is_valid.then_some(GeoPoint { longitude, latitude })
    }

    /// Decodes a score to the center of its cell in the finest grid.
    pub fn of_score(score: f64) -> GeoPoint {
        let number = match score {
            // Mimic the processor's conversion of out-of-range values, because other commands can store any score.
            _ if score >= 2f64.powi(64) => 0,
            _ if score >= 2f64.powi(63) => score as u64,
            _ => score as i64 as u64,
        };
        let [latitude, longitude] = [number, number >> 1].map(every_other_bit);
        let (west, south, east, north) = Cell { longitude, latitude, steps: STEPS_MAX }.sides();
        GeoPoint {
            longitude: ((west + east) / 2.0).clamp(-LONGITUDE_MAX, LONGITUDE_MAX),
            latitude: ((south + north) / 2.0).clamp(-LATITUDE_MAX, LATITUDE_MAX),
        }
    }

    /// Encodes the location as a geohash, for use as a score.
    pub fn score(self) -> f64 {
        Cell::at(self, STEPS_MAX, LATITUDE_MAX).number() as f64
    }

    /// The standard geohash string, whose latitudes range up to 90 degrees. The last digit is always 0, because no bits
    /// are left for it.
    pub fn name(self) -> [u8; 11] {
        let number = Cell::at(self, STEPS_MAX, 90.0).number();
        let digit = |at| if at == 10 { 0 } else { (number >> (47 - 5 * at) & 31) as usize };
        std::array::from_fn(|at| DIGITS[digit(at)])
    }

    /// The distance over the surface, by the haversine formula.
    pub fn distance_m(self, other: GeoPoint) -> f64 {
        let half_sine = |from: f64, to: f64| ((to - from) / 2.0).sin();
        let [from, to] = [self, other].map(|point| point.latitude.to_radians());
        let v = half_sine(self.longitude.to_radians(), other.longitude.to_radians());
        if v == 0.0 {
            return self.distance_north_m(other);
        }
        let u = half_sine(from, to);
        2.0 * EARTH_RADIUS_M * (u * u + from.cos() * to.cos() * v * v).sqrt().asin()
    }

    /// The north-south distance, which ignores the longitudes.
    fn distance_north_m(self, other: GeoPoint) -> f64 {
        EARTH_RADIUS_M * (other.latitude.to_radians() - self.latitude.to_radians()).abs()
    }
}

/// Masks of the lower half of each group of 2, 4, 8, 16, 32 and 64 bits.
const HALVES: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0f0f_0f0f_0f0f_0f0f,
    0x00ff_00ff_00ff_00ff,
    0x0000_ffff_0000_ffff,
    0x0000_0000_ffff_ffff,
];

/// Extracts the bits at even positions, and packs them into 32 bits.
fn every_other_bit(number: u64) -> u32 {
    (0..5).fold(number & HALVES[0], |bits, step| (bits | bits >> (1 << step)) & HALVES[step + 1]) as u32
}

/// The inverse of [`every_other_bit`].
fn spread(bits: u32) -> u64 {
    (0..5).rev().fold(u64::from(bits), |number, step| (number | number << (1 << step)) & HALVES[step])
}

/// A cell in a grid that divides the earth into 2^steps columns and 2^steps rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cell {
    longitude: u32,
    latitude: u32,
    steps: u32,
}

impl Cell {
    fn at(point: GeoPoint, steps: u32, latitude_max: f64) -> Cell {
        let index = |degrees: f64, max: f64| ((degrees + max) / (max + max) * f64::from(1 << steps)) as u32;
        let (longitude, latitude) =
            (index(point.longitude, LONGITUDE_MAX), index(point.latitude, latitude_max));
        Cell { longitude, latitude, steps }
    }

    fn number(self) -> u64 {
        spread(self.latitude) | spread(self.longitude) << 1
    }

    /// The cell that lies `east` columns to the east and `north` rows to the north. The grid wraps around at its edges.
    fn beside(self, (east, north): (i32, i32)) -> Cell {
        let moved = |index: u32, by: i32| match by {
            0 => index,
            _ => index.wrapping_add_signed(by) & ((1 << self.steps) - 1),
        };
        let (longitude, latitude) = (moved(self.longitude, east), moved(self.latitude, north));
        Cell { longitude, latitude, ..self }
    }

    /// The cell's west, south, east and north edges, in degrees.
    fn sides(self) -> (f64, f64, f64, f64) {
        let side = |index: u32, more: f64, max: f64| {
            -max + (f64::from(index) + more) / f64::from(1 << self.steps) * (max + max)
        };
        let (x, y) = (self.longitude, self.latitude);
        let sides = |more| (side(x, more, LONGITUDE_MAX), side(y, more, LATITUDE_MAX));
        let ((west, south), (east, north)) = (sides(0.0), sides(1.0));
        (west, south, east, north)
    }

    /// The range of the scores of all locations in this cell.
    fn scores(self) -> Range<f64> {
        let shift = 2 * (STEPS_MAX - self.steps);
        let number = self.number();
        (number << shift) as f64..((number + 1) << shift) as f64
    }
}

/// The shape of a search area around a center.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    Circle { radius_m: f64 },
    Box { width_m: f64, height_m: f64 },
}

impl Shape {
    /// The distance of `point` from the center, or `None` if the point is outside the shape.
    pub fn distance_m(self, center: GeoPoint, point: GeoPoint) -> Option<f64> {
        let distance_m = || center.distance_m(point);
        match self {
            // This test needs no trigonometry. Its margin exceeds any rounding error of the true distance.
            Shape::Circle { radius_m } if center.distance_north_m(point) > 1.001 * radius_m + 1.0 => None,
            Shape::Circle { radius_m } => Some(distance_m()).filter(|&distance_m| distance_m <= radius_m),
            Shape::Box { width_m, height_m } => {
                let beside = GeoPoint { longitude: center.longitude, ..point };
                let is_inside = point.distance_north_m(center) <= height_m / 2.0
                    && point.distance_m(beside) <= width_m / 2.0;
                is_inside.then(distance_m)
            }
        }
    }

    /// The west, south, east and north edges of the shape's bounding box, in degrees.
    fn sides(self, center: GeoPoint) -> (f64, f64, f64, f64) {
        let (width_m, height_m) = match self {
            Shape::Circle { radius_m } => (radius_m, radius_m),
            Shape::Box { width_m, height_m } => (width_m / 2.0, height_m / 2.0),
        };
        let GeoPoint { longitude, latitude } = center;
        let north = (height_m / EARTH_RADIUS_M).to_degrees();
        // The shape spans the most longitude on the side nearest the pole, where the meridians are closest.
        let outer = if latitude < 0.0 { latitude - north } else { latitude + north };
        let east = (width_m / EARTH_RADIUS_M / outer.to_radians().cos()).to_degrees();
        (longitude - east, latitude - north, longitude + east, latitude + north)
    }

    /// The precision (`steps`) of the finest grid whose cells are as wide as the shape.
    fn steps(self, center: GeoPoint) -> u32 {
        let mut reach_m = match self {
            Shape::Circle { radius_m } => radius_m,
            Shape::Box { width_m, height_m } => {
                let (width_m, height_m) = (width_m / 2.0, height_m / 2.0);
                (width_m * width_m + height_m * height_m).sqrt()
            }
        };
        if reach_m == 0.0 {
            return STEPS_MAX;
        }
        let mut steps = -1;
        while reach_m < HALF_WAY_M {
            reach_m *= 2.0;
            steps += 1;
        }
        // Cells are narrow near the poles.
        let latitude = center.latitude.abs();
        steps -= i32::from(latitude > 66.0) + i32::from(latitude > 80.0);
        steps.clamp(1, STEPS_MAX as i32) as u32
    }

    /// Ranges of scores that cover the shape. They also contain locations outside the shape, which the caller must
    /// filter out.
    pub fn scores(self, center: GeoPoint) -> Vec<Range<f64>> {
        /// The cell in the middle and those around it, in the order in which Redis searches them.
        const CELLS: [(i32, i32); 9] =
            [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
        let (west, south, east, north) = self.sides(center);
        let mut steps = self.steps(center);
        let cell_at = |steps| Cell::at(center, steps, LATITUDE_MAX);
        let cell = cell_at(steps);
        let is_covered = cell.beside((0, 1)).sides().3 >= north
            && cell.beside((0, -1)).sides().1 <= south
            && cell.beside((1, 0)).sides().2 >= east
            && cell.beside((-1, 0)).sides().0 <= west;
        if steps > 1 && !is_covered {
            steps -= 1;
        }
        let cell = cell_at(steps);
        let sides = cell.sides();
        // In a grid of at most 2 by 2 cells, a cell may be its own neighbour, so keep all cells.
        let is_needed = |&(x, y): &(i32, i32)| {
            steps < 2
                || !((y < 0 && sides.1 < south)
                    || (y > 0 && sides.3 > north)
                    || (x < 0 && sides.0 < west)
                    || (x > 0 && sides.2 > east))
        };
        let mut cells: Vec<Cell> = CELLS.into_iter().filter(is_needed).map(|by| cell.beside(by)).collect();
        cells.dedup();
        cells.into_iter().map(Cell::scores).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn point() -> impl Strategy<Value = GeoPoint> {
        (-180.0..180.0, -85.0..85.0).prop_map(|(longitude, latitude)| GeoPoint { longitude, latitude })
    }

    #[test]
    fn names_and_numbers_are_those_of_redis() {
        let palermo = GeoPoint::new(13.361389, 38.115556).expect("a place");
        assert_eq!(palermo.score(), 3_479_099_956_230_698.0);
        assert_eq!(&GeoPoint::of_score(palermo.score()).name(), b"sqc8b49rny0");
        assert_eq!(
            GeoPoint::new(180.1, 0.0).or(GeoPoint::new(0.0, -85.1)).or(GeoPoint::new(f64::NAN, 0.0)),
            None
        );
    }

    proptest! {
        #[test]
        fn a_point_is_near_the_one_of_its_score(point in point()) {
            prop_assert!(GeoPoint::of_score(point.score()).distance_m(point) < 0.6);
        }

        /// The test avoids the edges of the projection, where Redis's algorithm misses some locations.
        #[test]
        fn points_inside_a_shape_are_found(
            center in point(),
            (north, east) in (-1.0f64..1.0, -1.0f64..1.0),
            width_m in 1.0f64..1_000_000.0,
            height_m in 1.0f64..1_000_000.0,
        ) {
            let degrees = |meters: f64| (meters / EARTH_RADIUS_M).to_degrees();
            let latitude: f64 = center.latitude + north * degrees(height_m);
            let longitude = center.longitude + east * degrees(width_m) / latitude.to_radians().cos();
            prop_assume!(center.latitude.abs() < 60.0 && longitude.abs() < 150.0);
            let point = GeoPoint { longitude, latitude };
            for shape in [Shape::Circle { radius_m: width_m }, Shape::Box { width_m, height_m }] {
                let is_found = shape.scores(center).iter().any(|range| range.contains(&point.score()));
                prop_assert!(is_found || shape.distance_m(center, point).is_none(), "{shape:?} around {center:?}");
            }
        }
    }
}
