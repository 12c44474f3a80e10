//! Geohash maths for the GEO commands: points as sorted-set scores, distances, and the score ranges that
//! cover an area.
//!
//! A score interleaves 26 bits each of latitude and longitude, as in Redis, so that dumps are compatible.
//! Distances are great circles on Redis's sphere. No arithmetic goes through the system's libm (see
//! [`crate::trigonometry`]), so every replica finds the same members and stores the same distances.

use crate::trigonometry::{asin, cos, sin};
use smallvec::SmallVec;
use std::f64::consts::PI;
use std::ops::Range;

pub(crate) mod polygon;

/// The earth's radius, as in Redis.
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// Half the earth's circumference in the Mercator projection.
const HALF_CIRCUMFERENCE_M: f64 = 20_037_726.37;
/// The projection's latitude limit, short of the poles.
const LATITUDE_MAX: f64 = 85.051_128_78;
const LONGITUDE_MAX: f64 = 180.0;
/// Bits of each coordinate in a score.
const STEPS_MAX: u32 = 26;

/// A point on the earth, in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Point {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

impl Point {
    /// True if the point is within the range that a score can encode.
    pub(crate) fn is_encodable(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// Encodes the point as a score.
    pub(crate) fn score(self) -> f64 {
        Cell::quantize(self, STEPS_MAX, LATITUDE_MAX).interleaved() as f64
    }

    /// Decodes a score to the center of its cell.
    pub(crate) fn from_score(score: f64) -> Self {
        let number = score as u64;
        let cell = Cell { x: compact_bits(number >> 1), y: compact_bits(number), steps: STEPS_MAX };
        let (longitudes, latitudes) = cell.bounds();
        let middle = |range: Range<f64>, max: f64| f64::midpoint(range.start, range.end).clamp(-max, max);
        Self { longitude: middle(longitudes, LONGITUDE_MAX), latitude: middle(latitudes, LATITUDE_MAX) }
    }

    /// The standard 11-character geohash. Unlike the score, it spans latitudes from -90 to 90.
    pub(crate) fn geohash(self) -> [u8; 11] {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let number = Cell::quantize(self, STEPS_MAX, 90.0).interleaved();
        // 52 bits fill ten characters; the eleventh is incomplete and written as zero.
        std::array::from_fn(|at| match at {
            0..10 => ALPHABET[(number >> (52 - 5 * (at + 1)) & 31) as usize],
            _ => ALPHABET[0],
        })
    }

    /// The great-circle distance in meters, by the haversine formula.
    pub(crate) fn distance_m(self, other: Self) -> f64 {
        let v = sin((radians(other.longitude) - radians(self.longitude)) / 2.0);
        if v == 0.0 {
            return along_meridian_m(self.latitude, other.latitude);
        }
        let (from, to) = (radians(self.latitude), radians(other.latitude));
        let u = sin((to - from) / 2.0);
        let a = u * u + cos(from) * cos(to) * v * v;
        2.0 * EARTH_RADIUS_M * asin(a.sqrt())
    }
}

/// A limit on the distance between two points. Most points that a search visits are too far away, and a few
/// multiplications prove that.
struct DistanceLimit {
    limit_m: f64,
    /// The haversine of a slightly larger distance. The margin is far larger than any rounding error.
    haversine_max: f64,
}

impl DistanceLimit {
    fn new(limit_m: f64) -> Self {
        let half_angle = (limit_m * 1.000_01 + 1.0) / (2.0 * EARTH_RADIUS_M);
        let sine = if half_angle < PI / 2.0 { sin(half_angle) } else { f64::INFINITY };
        Self { limit_m, haversine_max: sine * sine }
    }

    /// The distance between the points, unless it exceeds the limit.
    fn distance_m(&self, from: Point, to: Point) -> Option<f64> {
        // A Taylor series that ends with a negative term is a lower bound of the sine or the cosine.
        let sin_of_half = |difference: f64| {
            let x = radians(difference).abs() / 2.0;
            (x - x * x * x * (1.0 / 6.0)).max(0.0)
        };
        let cos = |latitude: f64| {
            let square = radians(latitude) * radians(latitude);
            1.0 - square * (0.5 - square * (1.0 / 24.0 - square * (1.0 / 720.0)))
        };
        let (u, v) = (sin_of_half(to.latitude - from.latitude), sin_of_half(to.longitude - from.longitude));
        if u * u + cos(from.latitude) * cos(to.latitude) * v * v > self.haversine_max {
            return None;
        }
        Some(from.distance_m(to)).filter(|distance_m| *distance_m <= self.limit_m)
    }
}

fn radians(degrees: f64) -> f64 {
    degrees * (PI / 180.0)
}

fn degrees(radians: f64) -> f64 {
    radians / (PI / 180.0)
}

fn along_meridian_m(from: f64, to: f64) -> f64 {
    EARTH_RADIUS_M * (radians(to) - radians(from)).abs()
}

/// The shape of a search area.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Shape {
    /// All points within a radius.
    Circle {
        /// The radius.
        radius_m: f64,
    },
    /// Approximately the points between two parallels and two meridians.
    Box {
        /// West-east extent.
        width_m: f64,
        /// South-north extent.
        height_m: f64,
    },
}

/// A shape around a center.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Area {
    pub(crate) center: Point,
    pub(crate) shape: Shape,
}

impl Area {
    /// A function that returns a point's distance from the center, or `None` if the point is outside the
    /// area.
    pub(crate) fn distances_m(self) -> impl Fn(Point) -> Option<f64> {
        let limit = DistanceLimit::new(match self.shape {
            Shape::Circle { radius_m } => radius_m,
            Shape::Box { width_m, .. } => width_m / 2.0,
        });
        move |point| match self.shape {
            Shape::Circle { .. } => limit.distance_m(self.center, point),
            Shape::Box { height_m, .. } => {
                let on_meridian = Point { longitude: self.center.longitude, latitude: point.latitude };
                let within = along_meridian_m(point.latitude, self.center.latitude) <= height_m / 2.0
                    && limit.distance_m(point, on_meridian).is_some();
                within.then(|| self.center.distance_m(point))
            }
        }
    }

    /// Score ranges that cover the area, and possibly more: the center's cell and those of its eight
    /// neighbours that the area can overlap, in the order in which Redis scans them.
    pub(crate) fn score_ranges(&self) -> SmallVec<Range<f64>, 9> {
        let (longitudes, latitudes) = self.bounds();
        self.score_ranges_covering(longitudes, latitudes)
    }

    /// Like [`Area::score_ranges`], for any box around the center.
    fn score_ranges_covering(
        &self,
        longitudes: Range<f64>,
        latitudes: Range<f64>,
    ) -> SmallVec<Range<f64>, 9> {
        let mut steps = self.steps();
        let mut cell = Cell::containing(self.center, steps);
        // Near a cell's edge or a pole, the area may extend past the neighbours: use larger cells. The four
        // largest cells cover the whole map.
        while steps > 1 && !cell.neighbours_cover(&longitudes, &latitudes) {
            steps -= 1;
            cell = Cell::containing(self.center, steps);
        }
        let (east_west, north_south) = cell.bounds();
        let is_needed = |dx: i64, dy: i64| {
            steps < 2
                || !(dy < 0 && north_south.start < latitudes.start
                    || dy > 0 && north_south.end > latitudes.end
                    || dx < 0 && east_west.start < longitudes.start
                    || dx > 0 && east_west.end > longitudes.end)
        };
        let mut cells: SmallVec<Cell, 9> = SmallVec::new();
        for (dx, dy) in [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)] {
            for other in cell.neighbour(dx, dy).with_edges() {
                // With cells of half the world, neighbours wrap around and repeat.
                if is_needed(dx, dy) && !cells.contains(&other) {
                    cells.push(other);
                }
            }
        }
        cells.into_iter().map(Cell::score_range).collect()
    }

    /// The area's bounding box: longitudes, then latitudes.
    fn bounds(&self) -> (Range<f64>, Range<f64>) {
        // About 10 cm, to allow for rounding.
        const MARGIN: f64 = 1e-6;
        let Point { longitude, latitude } = self.center;
        let (d_lat, d_lon) = match self.shape {
            Shape::Circle { radius_m } => {
                let reach = radius_m / EARTH_RADIUS_M;
                let over_a_pole = latitude.abs() + degrees(reach) >= 90.0;
                let d_lon = if over_a_pole { PI } else { asin(sin(reach) / cos(radians(latitude))) };
                (degrees(reach), degrees(d_lon))
            }
            Shape::Box { width_m, height_m } => {
                let (d_lat, reach) =
                    (degrees(height_m / 2.0 / EARTH_RADIUS_M), width_m / 2.0 / EARTH_RADIUS_M);
                // The side nearer to the pole spans more degrees.
                let widest = cos(radians((latitude.abs() + d_lat).min(LATITUDE_MAX)));
                let d_lon = if reach >= PI { PI } else { 2.0 * asin(sin(reach / 2.0) / widest) };
                (d_lat, degrees(d_lon))
            }
        };
        let (d_lat, d_lon) = (d_lat + MARGIN, d_lon + MARGIN);
        (longitude - d_lon..longitude + d_lon, latitude - d_lat..latitude + d_lat)
    }

    /// Estimates the finest cell resolution at which the area stays within the neighbouring cells.
    fn steps(&self) -> u32 {
        let mut reach_m = match self.shape {
            Shape::Circle { radius_m } => radius_m,
            Shape::Box { width_m, height_m } => {
                ((width_m / 2.0) * (width_m / 2.0) + (height_m / 2.0) * (height_m / 2.0)).sqrt()
            }
        };
        if reach_m == 0.0 {
            return STEPS_MAX;
        }
        let mut steps: u32 = 1;
        while reach_m < HALF_CIRCUMFERENCE_M {
            reach_m *= 2.0;
            steps += 1;
        }
        let latitude = self.center.latitude.abs();
        let narrower = 2 + u32::from(latitude > 66.0) + u32::from(latitude > 80.0);
        steps.saturating_sub(narrower).clamp(1, STEPS_MAX)
    }
}

/// A grid cell, after the map was halved `steps` times in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cell {
    /// The cell's column, counted from the west.
    x: u64,
    /// The cell's row, counted from the south.
    y: u64,
    steps: u32,
}

impl Cell {
    fn quantize(point: Point, steps: u32, latitude_max: f64) -> Self {
        let count = (1u64 << steps) as f64;
        let index = |at: f64, max: f64| ((at + max) / (max + max) * count) as u64;
        Self { x: index(point.longitude, LONGITUDE_MAX), y: index(point.latitude, latitude_max), steps }
    }

    /// The cell in which a search around `point` starts, clamped to the grid.
    fn containing(point: Point, steps: u32) -> Self {
        let (Self { x, y, .. }, last) = (Self::quantize(point, steps, LATITUDE_MAX), (1 << steps) - 1);
        Self { x: x.min(last), y: y.min(last), steps }
    }

    /// The cell `dx` to the east and `dy` to the north, wrapping at the map's edges.
    fn neighbour(self, dx: i64, dy: i64) -> Self {
        let mask = (1u64 << self.steps) - 1;
        let moved = |index: u64, by: i64| index.wrapping_add_signed(by) & mask;
        Self { x: moved(self.x, dx), y: moved(self.y, dy), steps: self.steps }
    }

    /// This cell, plus the adjacent out-of-grid cells in which Redis encodes points exactly on the map's
    /// northern or eastern edge.
    fn with_edges(self) -> impl Iterator<Item = Self> {
        let last = (1u64 << self.steps) - 1;
        let edges = [(0, 0), (1, 0), (0, 1), (1, 1)].into_iter();
        edges
            .filter(move |(east, north)| (*east == 0 || self.x == last) && (*north == 0 || self.y == last))
            .map(move |(east, north)| Self { x: self.x + east, y: self.y + north, steps: self.steps })
    }

    /// True if this cell and its neighbours cover the given bounding box.
    fn neighbours_cover(self, longitudes: &Range<f64>, latitudes: &Range<f64>) -> bool {
        let (east_west, north_south) = self.bounds();
        let covers = |own: Range<f64>, wanted: Range<f64>| {
            let size = own.end - own.start;
            own.start - size <= wanted.start && own.end + size >= wanted.end
        };
        covers(east_west, longitudes.clone())
            && covers(north_south, latitudes.start.max(-LATITUDE_MAX)..latitudes.end.min(LATITUDE_MAX))
    }

    /// The cell's bounding box: longitudes, then latitudes.
    fn bounds(self) -> (Range<f64>, Range<f64>) {
        let count = (1u64 << self.steps) as f64;
        let edge = |index: u64, max: f64| index as f64 / count * (max + max) - max;
        (
            edge(self.x, LONGITUDE_MAX)..edge(self.x + 1, LONGITUDE_MAX),
            edge(self.y, LATITUDE_MAX)..edge(self.y + 1, LATITUDE_MAX),
        )
    }

    /// Interleaves the coordinates, with the longitude's bit above the latitude's in each pair.
    fn interleaved(self) -> u64 {
        spread_bits(self.y) | spread_bits(self.x) << 1
    }

    /// The score range of the points in this cell.
    fn score_range(self) -> Range<f64> {
        let shift = 2 * (STEPS_MAX - self.steps);
        (self.interleaved() << shift) as f64..((self.interleaved() + 1) << shift) as f64
    }
}

/// Moves the lower 32 bits to the even bit positions.
fn spread_bits(number: u64) -> u64 {
    const STAGES: [(u32, u64); 5] = [
        (16, 0x0000_ffff_0000_ffff),
        (8, 0x00ff_00ff_00ff_00ff),
        (4, 0x0f0f_0f0f_0f0f_0f0f),
        (2, 0x3333_3333_3333_3333),
        (1, 0x5555_5555_5555_5555),
    ];
    STAGES.iter().fold(number & 0xffff_ffff, |bits, (shift, mask)| (bits | bits << shift) & mask)
}

/// The inverse of [`spread_bits`]; ignores the odd bit positions.
fn compact_bits(number: u64) -> u64 {
    const STAGES: [(u32, u64); 5] = [
        (1, 0x3333_3333_3333_3333),
        (2, 0x0f0f_0f0f_0f0f_0f0f),
        (4, 0x00ff_00ff_00ff_00ff),
        (8, 0x0000_ffff_0000_ffff),
        (16, 0x0000_0000_ffff_ffff),
    ];
    STAGES.iter().fold(number & 0x5555_5555_5555_5555, |bits, (shift, mask)| (bits | bits >> shift) & mask)
}

#[cfg(test)]
mod tests;
