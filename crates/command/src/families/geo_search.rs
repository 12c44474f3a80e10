//! Area searches: GEOSEARCH and the older GEORADIUS family.

use crate::Dialect;
use crate::args::{float, integer, is};
use crate::error::Error;
use crate::execute::Context;
use crate::families::geo::{geo, parse_point, point_of, reply_distance, reply_point, unit_m};
use crate::families::sorted_ranges::{STORED_FROM, store};
use crate::families::sorted_sets::normalize_zero;
use crate::geohash::polygon::Polygon;
use crate::geohash::{Area, Point, Shape};
use crate::spec::{self, Begin, Find, Flags as F, KeyFlags as K, KeySpec, Spec};
use crate::table;
use base::database::{Direction, SortedSet};
use base::meter::{Meter, Overdraft};
use std::ops::Range;

/// The key spec of a destination key that follows `keyword`.
const fn store_key_after(keyword: &'static str, from: usize) -> KeySpec {
    KeySpec {
        flags: K::OW.with(K::UPDATE),
        begin: Begin::Keyword { keyword, from },
        find: Find::Range { last: 0, step: 1, limit: 0 },
    }
}

const READ: KeySpec = spec::at(1, 0, 1, &[K::RO, K::ACCESS]);
const RADIUS_KEYS: &[KeySpec] = &[READ, store_key_after("STORE", 6), store_key_after("STOREDIST", 6)];
const RADIUS_BY_MEMBER_KEYS: &[KeySpec] =
    &[READ, store_key_after("STORE", 5), store_key_after("STOREDIST", 5)];

const fn reader(id: u16, name: &'static str, arity: i32) -> Spec {
    geo(id, name, arity).flags(&[F::READONLY]).keys_at(spec::KEY_READ)
}

const fn radius(id: u16, name: &'static str, arity: i32) -> Spec {
    geo(id, name, arity).flags(&[F::WRITE, F::DENYOOM, F::MOVABLEKEYS])
}

const N: &str = "O(N+M*log(M)) for N members in the cells around the area and M in the area";

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    reader(660, "geosearch", -7)
        .docs("6.2.0", N, "Returns the members in a circle, a box or a polygon.")
        .handler(|c| search(c, Variant::Search)),
    geo(661, "geosearchstore", -8)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(STORED_FROM)
        .docs("6.2.0", N, "Stores the members in an area under another key.")
        .handler(|c| search(c, Variant::SearchStore)),
    radius(662, "georadius", -6)
        .keys_at(RADIUS_KEYS)
        .docs("3.2.0", N, "Returns or stores the members within a radius of a point.")
        .handler(|c| search(c, Variant::Radius { may_store: true })),
    reader(663, "georadius_ro", -6)
        .docs("3.2.10", N, "Returns the members within a radius of a point.")
        .handler(|c| search(c, Variant::Radius { may_store: false })),
    radius(664, "georadiusbymember", -5)
        .keys_at(RADIUS_BY_MEMBER_KEYS)
        .docs("3.2.0", N, "Returns or stores the members within a radius of a member.")
        .handler(|c| search(c, Variant::RadiusByMember { may_store: true })),
    reader(665, "georadiusbymember_ro", -5)
        .docs("3.2.10", N, "Returns the members within a radius of a member.")
        .handler(|c| search(c, Variant::RadiusByMember { may_store: false })),
];

/// The command variant, which determines the argument layout.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Variant {
    Search,
    SearchStore,
    Radius { may_store: bool },
    RadiusByMember { may_store: bool },
}

impl Variant {
    fn is_search(self) -> bool {
        matches!(self, Variant::Search | Variant::SearchStore)
    }

    fn may_store(self) -> bool {
        matches!(self, Variant::Radius { may_store: true } | Variant::RadiusByMember { may_store: true })
    }
}

/// A parsed search request.
#[derive(Default)]
struct Request {
    center: Option<Point>,
    /// FROMMEMBER was given. `center` stays `None` if the key doesn't exist.
    from_member: bool,
    shape: Option<Shape>,
    /// BYPOLYGON, which excludes a center and a shape.
    polygon: Option<Polygon>,
    /// The last given unit, in meters.
    unit_m: f64,
    with_distance: bool,
    with_score: bool,
    with_coord: bool,
    /// ASC and DESC.
    order: Option<Direction>,
    /// COUNT.
    count: Option<usize>,
    /// ANY: return the first matches found instead of the nearest.
    any: bool,
    /// The argument index of the destination key.
    target: Option<usize>,
    /// STOREDIST: the scores are distances.
    store_distance: bool,
}

/// Parses a non-negative size.
fn size(arg: &[u8], no_number: &'static str, negative: &'static str) -> Result<f64, Error> {
    let size = float(arg).ok_or(Error::Other(no_number))?;
    if size < 0.0 { Err(Error::Other(negative)) } else { Ok(size) }
}

impl Request {
    fn circle(&mut self, radius: &[u8], unit: &[u8]) -> Result<(), Error> {
        let radius = size(radius, "ERR need numeric radius", "ERR radius cannot be negative")?;
        self.unit_m = unit_m(unit)?;
        self.shape = Some(Shape::Circle { radius_m: radius * self.unit_m });
        Ok(())
    }

    fn rectangle(&mut self, width: &[u8], height: &[u8], unit: &[u8]) -> Result<(), Error> {
        let negative = "ERR height or width cannot be negative";
        let (w, h) = (float(width), float(height));
        let w = w.ok_or(Error::Other("ERR need numeric width"))?;
        let h = h.ok_or(Error::Other("ERR need numeric height"))?;
        if w < 0.0 || h < 0.0 {
            return Err(Error::Other(negative));
        }
        self.unit_m = unit_m(unit)?;
        self.shape = Some(Shape::Box { width_m: w * self.unit_m, height_m: h * self.unit_m });
        Ok(())
    }

    fn center_on_member(&mut self, set: Option<&dyn SortedSet>, member: &[u8]) -> Result<(), Error> {
        self.from_member = true;
        if set.is_some() {
            let point = point_of(set, member);
            self.center = Some(point.ok_or(Error::Other("ERR could not decode requested zset member"))?);
        }
        Ok(())
    }

    /// Parses the request. If the key doesn't exist, the arguments are still validated as far as possible.
    fn parse(variant: Variant, c: &Context<'_>, set: Option<&dyn SortedSet>) -> Result<Self, Error> {
        let args = c.args;
        let mut request = Self { unit_m: 1.0, ..Self::default() };
        let mut at = match variant {
            Variant::Search => 2,
            Variant::SearchStore => {
                request.target = Some(1);
                3
            }
            Variant::Radius { .. } => {
                request.center = Some(parse_point(args[2], args[3])?);
                request.circle(args[4], args[5])?;
                6
            }
            Variant::RadiusByMember { .. } => {
                if set.is_some() {
                    request.center_on_member(set, args[2])?;
                    request.circle(args[3], args[4])?;
                }
                5
            }
        };
        while at < args.len() {
            at += match request.take_common_option(variant, &args[at..], at)? {
                0 if variant.is_search() && is(args[at], "bypolygon") && c.has(Dialect::Redis8Types) => {
                    request.take_polygon(&args[at + 1..])?
                }
                0 if variant.is_search() => request.take_shape(&args[at..], set)?,
                0 => return Err(Error::Syntax),
                taken => taken,
            };
        }
        request.check(variant, args)?;
        Ok(request)
    }

    /// Consumes an option common to all variants from the front of `args`. Returns the number of arguments
    /// consumed, 0 if there is no such option.
    fn take_common_option(&mut self, variant: Variant, args: &[&[u8]], at: usize) -> Result<usize, Error> {
        let arg = args[0];
        let flags = [
            ("withdist", &mut self.with_distance),
            ("withhash", &mut self.with_score),
            ("withcoord", &mut self.with_coord),
            ("any", &mut self.any),
        ];
        if let Some((_, flag)) = flags.into_iter().find(|(name, _)| is(arg, name)) {
            *flag = true;
            return Ok(1);
        }
        if is(arg, "asc") || is(arg, "desc") {
            self.order = Some(if is(arg, "asc") { Direction::Forward } else { Direction::Backward });
            return Ok(1);
        }
        if variant == Variant::SearchStore && is(arg, "storedist") {
            self.store_distance = true;
            return Ok(1);
        }
        let Some(value) = args.get(1) else { return Ok(0) };
        if is(arg, "count") {
            let count = integer(value)?;
            if count <= 0 {
                return Err(Error::Other("ERR COUNT must be > 0"));
            }
            self.count = Some(usize::try_from(count).unwrap_or(usize::MAX));
            return Ok(2);
        }
        if variant.may_store() && (is(arg, "store") || is(arg, "storedist")) {
            self.target = Some(at + 1);
            self.store_distance = is(arg, "storedist");
            return Ok(2);
        }
        Ok(0)
    }

    /// Consumes a center or shape of GEOSEARCH from the front of `args`. Returns the number of arguments
    /// consumed.
    fn take_shape(&mut self, args: &[&[u8]], set: Option<&dyn SortedSet>) -> Result<usize, Error> {
        let from_lonlat = self.center.is_some() && !self.from_member;
        match args {
            [arg, member, ..] if is(arg, "frommember") && !from_lonlat => {
                self.center_on_member(set, member)?;
                Ok(2)
            }
            [arg, longitude, latitude, ..] if is(arg, "fromlonlat") && !self.from_member => {
                self.center = Some(parse_point(longitude, latitude)?);
                Ok(3)
            }
            [arg, radius, unit, ..]
                if is(arg, "byradius") && !matches!(self.shape, Some(Shape::Box { .. })) =>
            {
                self.circle(radius, unit)?;
                Ok(3)
            }
            [arg, width, height, unit, ..]
                if is(arg, "bybox") && !matches!(self.shape, Some(Shape::Circle { .. })) =>
            {
                self.rectangle(width, height, unit)?;
                Ok(4)
            }
            _ => Err(Error::Syntax),
        }
    }

    /// Consumes what follows BYPOLYGON. Returns the number of arguments consumed, with that word.
    fn take_polygon(&mut self, args: &[&[u8]]) -> Result<usize, Error> {
        let (count, coordinates) = args.split_first().ok_or(Error::Syntax)?;
        let count = usize::try_from(integer(count)?).ok().filter(|count| *count >= 3);
        let pairs = count.and_then(|count| coordinates.as_chunks::<2>().0.get(..count));
        let pairs = pairs.ok_or(Error::Other("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices"))?;
        let vertices = pairs.iter().map(|[longitude, latitude]| parse_point(longitude, latitude));
        self.polygon = Some(Polygon::new(vertices.collect::<Result<_, _>>()?));
        Ok(2 + 2 * pairs.len())
    }

    fn check(&self, variant: Variant, args: &[&[u8]]) -> Result<(), Error> {
        if self.target.is_some() && (self.with_distance || self.with_score || self.with_coord) {
            return Err(Error::Other(if variant == Variant::SearchStore {
                "ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            } else {
                "ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            }));
        }
        if self.polygon.is_some() && (self.center.is_some() || self.from_member || self.shape.is_some()) {
            return Err(Error::Syntax);
        }
        let missing = match variant {
            _ if !variant.is_search() || self.polygon.is_some() => None,
            _ if self.center.is_none() && !self.from_member => Some("FROMMEMBER or FROMLONLAT"),
            _ if self.shape.is_none() => Some("BYRADIUS and BYBOX"),
            _ => None,
        };
        if let Some(options) = missing {
            let name = String::from_utf8_lossy(args[0]);
            let text = format!("ERR exactly one of {options} can be specified for {name}");
            return Err(Error::Quoting(text.into()));
        }
        if self.any && self.count.is_none() {
            return Err(Error::Other("ERR the ANY argument requires COUNT argument"));
        }
        // The request was routed by the keys that its key specs find. With a repeated option, or a key named
        // like an option, the specs find a different key. Reject such a request, or it would write on the
        // wrong shard.
        let found = |index| {
            let spec = table::lookup(args[0]);
            spec.is_some_and(|spec| spec.key_refs(args).iter().any(|key| key.index == index))
        };
        if self.target.is_none_or(found) { Ok(()) } else { Err(Error::Syntax) }
    }
}

/// A member in the area.
struct Match {
    member: Vec<u8>,
    score: f64,
    point: Point,
    distance_m: f64,
}

/// Finds the members in `ranges` that are inside the area, sorted and limited as requested. `distance_m`
/// returns `None` for a point outside the area.
fn find(
    set: &dyn SortedSet,
    ranges: &[Range<f64>],
    distance_m: impl Fn(Point) -> Option<f64>,
    request: &Request,
    meter: Meter<'_>,
) -> Result<Vec<Match>, Overdraft> {
    let enough = if request.any { request.count.unwrap_or(usize::MAX) } else { usize::MAX };
    let mut all = Vec::new();
    for scores in ranges {
        if all.len() >= enough {
            break;
        }
        set.walk(set.count_below(scores.start, false), Direction::Forward, &mut |member, score| {
            if score >= scores.end {
                return false;
            }
            let point = Point::from_score(score);
            if let Some(distance_m) = distance_m(point)
                && meter.charge_copy(member.len() + 4 * size_of::<f64>()).is_ok()
            {
                all.push(Match { member: member.to_vec(), score, point, distance_m });
            }
            all.len() < enough
        });
    }
    meter.check()?;
    // COUNT without an order returns the nearest.
    let order = request.order.or((request.count.is_some() && !request.any).then_some(Direction::Forward));
    match order {
        Some(Direction::Forward) => all.sort_by(|a, b| a.distance_m.total_cmp(&b.distance_m)),
        Some(Direction::Backward) => all.sort_by(|a, b| b.distance_m.total_cmp(&a.distance_m)),
        None => {}
    }
    all.truncate(request.count.unwrap_or(usize::MAX));
    Ok(all)
}

fn search(c: &mut Context<'_>, variant: Variant) -> Result<(), Error> {
    let source = c.args[if variant == Variant::SearchStore { 2 } else { 1 }];
    let set = c.db.sorted_set(source)?;
    let request = Request::parse(variant, c, set)?;
    let found = match (set, request.center.zip(request.shape), &request.polygon) {
        (Some(set), Some((center, shape)), _) => {
            let area = Area { center, shape };
            find(set, &area.score_ranges(), area.distances_m(), &request, c.meter)?
        }
        (Some(set), _, Some(polygon)) => {
            find(set, &polygon.score_ranges(), |point| polygon.distance_m(point), &request, c.meter)?
        }
        _ => Vec::new(),
    };
    let Some(target) = request.target else {
        reply(c, &request, &found);
        return Ok(());
    };
    let members: Vec<_> = found
        .iter()
        .map(|found| {
            let score = if request.store_distance { found.distance_m / request.unit_m } else { found.score };
            (&found.member[..], normalize_zero(score))
        })
        .collect();
    store(c, c.args[target], &members, if variant.is_search() { "geosearchstore" } else { "georadiusstore" })
}

fn reply(c: &mut Context<'_>, request: &Request, found: &[Match]) {
    let extras = [request.with_distance, request.with_score, request.with_coord];
    let extras = extras.into_iter().filter(|extra| *extra).count();
    c.reply.array(found.len());
    for found in found {
        if extras > 0 {
            c.reply.array(1 + extras);
        }
        c.reply.bulk(&found.member);
        if request.with_distance {
            reply_distance(&mut c.reply, found.distance_m / request.unit_m);
        }
        if request.with_score {
            c.reply.integer(found.score as i64);
        }
        if request.with_coord {
            reply_point(&mut c.reply, found.point);
        }
    }
}
