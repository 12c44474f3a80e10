//! The limits that depend on the cluster version or on the memory cap.

use crate::environment::Env;
use base::meter::Allowance;

/// An operation is uploaded in pieces if it is larger than this many times `piece_bytes`. A smaller operation
/// isn't worth the extra round, and a value of exactly 1 MiB is common.
const UNSPLIT_PIECES_MAX: usize = 5;

/// Memory of a process without data, with a margin.
const BASE_MEMORY_BYTES: u64 = 64 << 20;

/// The percentage of the usable memory that data may take. The usable memory is the cap less the base memory.
/// The rest is for the log, buffers, scripts and fragmentation.
pub const DATA_PERCENT: u64 = 50;

/// A share, which is the memory for requests, for work or for output, is one tenth of the usable memory, but
/// at most this large.
const SHARE_BYTES_MAX: u64 = 1 << 30;

/// The room that a request has under any cap. This room is part of the margin in `BASE_MEMORY_BYTES`.
const REQUEST_ROOM_BYTES_MIN: u64 = 4 << 20;

/// The work that a request may do however much memory is resident.
const SPARE_WORK_BYTES_MIN: u64 = 32 << 10;

/// The number of copies of a request's bytes that are in memory until the request is applied, as a measured
/// peak.
pub const WRITE_COPIES: u64 = 6;
/// How many of the `WRITE_COPIES` are made when the request is logged and applied.
pub const LOGGED_WRITE_COPIES: u64 = 3;
/// The number of copies of a reply's bytes that are in memory until the reply has reached its gateway, as a
/// measured peak.
pub const REPLY_COPIES: u64 = 4;

/// The budget of a node without a memory cap, for the data that the node sends to a peer with a cap.
const UNCAPPED_BUDGET_BYTES: u64 = 64 << 20;

/// The most real memory that one charged byte takes: for growth, and for work.
const BYTES_PER_CHARGE: (u64, u64) = (2, 4);

/// Transactions may always copy one part in this many of the cap, even if `maxmemory` leaves less room.
const COPIES_PER_CAP: u64 = 8;

/// The percentage of the memory beside the data that transactions may copy. Each copy takes about twice its
/// size.
const COPY_PERCENT: u64 = 40;

/// The kinds of growth, in the order in which a node refuses them as its resident memory nears the cap. Each
/// value is the distance from the cap, in fortieths of the usable memory.
#[derive(Clone, Copy, Debug)]
pub enum ResidentGrowth {
    /// Keys and values.
    Data = 6,
    /// The clients' buffers, and state such as subscriptions. A node that is full of data still has room for
    /// these.
    Clients = 5,
    /// The data of the commands that a full node doesn't refuse, such as `XREADGROUP`, and of repairs.
    Exempt = 4,
    /// The temporary data and the reply of one request.
    Work = 2,
}

impl crate::api::Config {
    fn usable_bytes(&self) -> Option<u64> {
        self.memory_cap_bytes.map(|cap| cap - BASE_MEMORY_BYTES.min(cap / 4 * 3))
    }

    /// The bytes of data that fit into memory under the cap, if there is one.
    pub fn data_bytes_max(&self) -> Option<u64> {
        self.usable_bytes().map(|bytes| bytes / 100 * DATA_PERCENT)
    }

    /// The process's cap under which this much data would fill an engine's share for data.
    pub fn cap_for_data(&self, data_bytes: u64) -> u64 {
        (data_bytes / DATA_PERCENT * 100 + BASE_MEMORY_BYTES) * self.memory_cap_shares
    }

    /// The most that `maxmemory` can raise the share for data to. The rest is a share each for requests, work
    /// and output, and a tenth for the log and for fragmentation.
    #[inline]
    pub fn raised_data_bytes_max(&self) -> Option<u64> {
        Some(self.usable_bytes()? / 10 * 9 - 3 * self.share_bytes()?)
    }

    /// The resident memory that this engine may have besides its data, before the memory counts as
    /// fragmented.
    pub fn overhead_bytes_max(&self) -> Option<u64> {
        Some(self.memory_cap_bytes? - self.usable_bytes()? / 10 * 8)
    }

    /// The resident memory beyond which this engine refuses `growth`, whatever that memory is used for.
    #[inline]
    pub fn resident_bytes_max(&self, growth: ResidentGrowth) -> Option<u64> {
        Some(self.memory_cap_bytes? - self.usable_bytes()? / 40 * growth as u64)
    }

    /// The work that one request may still do while this engine has this much resident memory. Many
    /// concurrent requests may have used up the memory that their allowances assume.
    #[inline]
    pub fn spare_work_bytes(&self, resident_bytes: u64) -> Option<usize> {
        let spare = self.resident_bytes_max(ResidentGrowth::Work)?.saturating_sub(resident_bytes);
        Some((spare * self.memory_cap_shares / BYTES_PER_CHARGE.1).max(SPARE_WORK_BYTES_MIN) as usize)
    }

    /// The growth that one request may still cause while this engine has this much resident memory. Data can
    /// take more memory than its accounted size.
    #[inline]
    pub fn spare_growth_bytes(&self, resident_bytes: u64) -> Option<usize> {
        let spare = self.resident_bytes_max(ResidentGrowth::Exempt)?.saturating_sub(resident_bytes);
        Some((spare / BYTES_PER_CHARGE.0) as usize)
    }

    /// The size of each share beside the data: for requests, for work, and for output.
    #[inline]
    pub fn share_bytes(&self) -> Option<u64> {
        self.usable_bytes().map(|bytes| (bytes / 10).min(SHARE_BYTES_MAX))
    }

    /// The size of the budgets for requests and for output, within which large requests and replies take
    /// turns.
    #[inline]
    pub fn budget_bytes(&self) -> Option<u64> {
        self.budget_bytes.or_else(|| Some(self.share_bytes()?.max(REQUEST_ROOM_BYTES_MIN)))
    }

    /// The most that data and work may take together.
    #[inline]
    pub fn data_and_work_bytes(&self) -> Option<u64> {
        Some(self.raised_data_bytes_max()? + self.share_bytes()?)
    }

    /// The memory that one request may use beside this much data, if there is a cap. A request's work may
    /// also use the room of the process's other engines.
    #[inline]
    pub fn allowance(&self, data_bytes: impl FnOnce() -> u64) -> Option<Allowance> {
        let room = self.data_and_work_bytes()?.saturating_sub(data_bytes());
        let work_room = (room.max(self.share_bytes()?) * self.memory_cap_shares).max(REQUEST_ROOM_BYTES_MIN);
        Some(Allowance {
            growth_bytes: (room / BYTES_PER_CHARGE.0) as usize,
            work_bytes: (work_room / BYTES_PER_CHARGE.1) as usize,
        })
    }

    /// The allowance that a node has left once its data has grown by `bytes`.
    pub fn allowance_after(&self, allowance: Allowance, bytes: u64) -> Allowance {
        let taken = Allowance {
            growth_bytes: (bytes / BYTES_PER_CHARGE.0) as usize,
            work_bytes: (bytes.saturating_mul(self.memory_cap_shares) / BYTES_PER_CHARGE.1) as usize,
        };
        allowance.zip(taken, usize::saturating_sub)
    }

    /// The bytes that transactions can copy beside this much data.
    pub fn copy_room_bytes(&self, data_bytes: u64) -> Option<u64> {
        let free_bytes = self.usable_bytes()?.saturating_sub(data_bytes);
        Some((free_bytes / 100 * COPY_PERCENT).max(self.memory_cap_bytes? / COPIES_PER_CAP))
    }
}

impl Env {
    /// The size of a budget, if this node has a memory cap, or a peer has a cap or a full disk.
    #[inline]
    pub fn budget_bytes(&self) -> Option<u64> {
        self.config.budget_bytes().or(self.has_constrained_peer().then_some(UNCAPPED_BUDGET_BYTES))
    }

    /// One write to an available database may use one part in this many of an allowance. The write's delta
    /// takes as much memory again, and every peer may send such a delta at the same moment.
    pub fn available_write_parts(&self) -> usize {
        self.peers().len() + 2
    }

    /// One write to an available database may grow the data by one part in this many of an allowance. That is
    /// twice [`Self::available_write_parts`], because such a database stores a large string twice.
    pub fn available_growth_parts(&self) -> usize {
        2 * self.available_write_parts()
    }

    /// The size above which an operation is split into pieces.
    #[inline]
    pub fn unsplit_bytes_max(&self) -> usize {
        self.config.piece_bytes * UNSPLIT_PIECES_MAX
    }
}
