//! DEBUG DELAY: holds back the frames to and from all peers, as if this node were far away.

use crate::api::Effect;
use crate::environment::Env;
use base::{Duration, NodeId, Time};
use bytes::Bytes;
use std::collections::VecDeque;

/// The frames that are held back, each with the time of its release.
#[derive(Debug, Default)]
pub(crate) struct LinkDelay {
    round_trip: Duration,
    inbound: VecDeque<(Time, NodeId, Bytes)>,
    outbound: VecDeque<(Time, Effect)>,
}

impl Env {
    /// The time that is added to every round trip.
    pub fn link_delay(&self) -> Duration {
        self.delay.round_trip
    }

    /// Sets [`Self::link_delay`]. Frames stay in order.
    pub fn set_link_delay(&mut self, round_trip: Duration) {
        self.delay.round_trip = round_trip;
    }

    /// Returns a frame that has arrived, unless it is held back.
    #[inline]
    pub fn delay_inbound(&mut self, from: NodeId, frame: Bytes) -> Option<Bytes> {
        if self.delay.round_trip.is_zero() && self.delay.inbound.is_empty() {
            return Some(frame);
        }
        self.delay.inbound.push_back((self.now + self.delay.round_trip / 2, from, frame));
        None
    }

    /// The next inbound frame that has waited long enough.
    #[inline]
    pub fn poll_delayed_frame(&mut self) -> Option<(NodeId, Bytes)> {
        self.delay.inbound.pop_front_if(|(at, ..)| *at <= self.now).map(|(_, from, frame)| (from, frame))
    }

    /// When the next frame is released.
    #[inline]
    pub fn delay_deadline(&self) -> Option<Time> {
        let LinkDelay { inbound, outbound, .. } = &self.delay;
        inbound.front().map(|it| it.0).into_iter().chain(outbound.front().map(|it| it.0)).min()
    }

    /// Holds back the frames among the effects, and adds the frames that have waited long enough.
    #[inline]
    pub(crate) fn delay_outbound(&mut self) {
        let LinkDelay { round_trip, outbound, .. } = &mut self.delay;
        if round_trip.is_zero() && outbound.is_empty() {
            return;
        }
        let frames =
            self.effects.extract_if(.., |it| matches!(it, Effect::Peer { .. } | Effect::DrainLink { .. }));
        outbound.extend(frames.map(|frame| (self.now + *round_trip / 2, frame)));
        while let Some((_, frame)) = outbound.pop_front_if(|(at, _)| *at <= self.now) {
            self.effects.push(frame);
        }
    }
}
