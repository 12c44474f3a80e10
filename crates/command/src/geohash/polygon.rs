//! Polygons. As in Valkey, their edges are straight in longitude and latitude, and don't cross the
//! antimeridian.

use super::{Area, Point, Shape, degrees, radians};
use crate::trigonometry::{cos, sin};
use smallvec::SmallVec;
use std::ops::Range;

/// A polygon with at least three vertices.
pub(crate) struct Polygon {
    vertices: Vec<Point>,
    /// The mean of the vertices on the sphere, from which distances are measured.
    center: Point,
}

impl Polygon {
    pub(crate) fn new(vertices: Vec<Point>) -> Self {
        let [x, y, z] = vertices.iter().fold([0.0; 3], |[x, y, z], vertex| {
            let (longitude, latitude) = (radians(vertex.longitude), radians(vertex.latitude));
            [x + cos(latitude) * cos(longitude), y + cos(latitude) * sin(longitude), z + sin(latitude)]
        });
        let (longitude, latitude) = (libm::atan2(y, x), libm::atan2(z, libm::hypot(x, y)));
        Self { vertices, center: Point { longitude: degrees(longitude), latitude: degrees(latitude) } }
    }

    /// The point's distance from the center, or `None` if the point is outside the polygon. A point is inside
    /// if a ray from the point to the east crosses an odd number of edges.
    pub(crate) fn distance_m(&self, point: Point) -> Option<f64> {
        let edges = self.vertices.iter().cycle().skip(1).zip(&self.vertices);
        let crossed = edges.filter(|(from, to)| {
            let share = (point.latitude - from.latitude) / (to.latitude - from.latitude);
            (from.latitude > point.latitude) != (to.latitude > point.latitude)
                && point.longitude < from.longitude + share * (to.longitude - from.longitude)
        });
        (crossed.count() % 2 == 1).then(|| self.center.distance_m(point))
    }

    /// Score ranges that cover the polygon's bounding box.
    pub(crate) fn score_ranges(&self) -> SmallVec<Range<f64>, 9> {
        let extent = |of: fn(&Point) -> f64| {
            let all = || self.vertices.iter().map(of);
            all().fold(f64::MAX, f64::min)..all().fold(f64::MIN, f64::max)
        };
        let (longitudes, latitudes) = (extent(|vertex| vertex.longitude), extent(|vertex| vertex.latitude));
        let middle = |range: &Range<f64>| range.start.midpoint(range.end);
        let center = Point { longitude: middle(&longitudes), latitude: middle(&latitudes) };
        Area { center, shape: Shape::Circle { radius_m: 0.0 } }.score_ranges_covering(longitudes, latitudes)
    }
}
