//! One direction of a line: which frames arrive, and when. It never reorders them. Time and chance are arguments.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// A frame that would wait longer for the rate limit is dropped. Modems have buffers of this order.
const MAX_BACKLOG: Duration = Duration::from_secs(1);
/// Bounds the memory of a long line without a rate limit.
const MAX_FRAMES: usize = 1 << 15;

/// What a line does to the frames of one direction. By default it passes them at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct Shape {
    delay: Duration,
    rate_kbit: Option<NonZeroU32>,
    loss_percent: u8,
}

impl Shape {
    /// Delays each frame.
    pub fn delay(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    /// Limits the rate to so many kbit/s, with a queue of one second; 0 is no limit.
    pub fn rate_kbit(self, rate: u32) -> Self {
        Self { rate_kbit: NonZeroU32::new(rate), ..self }
    }

    /// Drops each frame with this probability.
    pub fn loss_percent(self, loss_percent: u8) -> Self {
        Self { loss_percent, ..self }
    }
}

/// The frames that are under way.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    frames: VecDeque<(Instant, Vec<u8>)>,
    /// When the last frame will have passed the rate limit.
    busy_until: Option<Instant>,
}

impl Queue {
    pub(crate) fn push(&mut self, frame: &[u8], shape: Shape, now: Instant, random: u64) {
        let start = self.busy_until.map_or(now, |busy| busy.max(now));
        let full = start - now > MAX_BACKLOG || self.frames.len() >= MAX_FRAMES;
        if full || random % 100 < u64::from(shape.loss_percent) {
            return;
        }
        let at_one_kbit = Duration::from_millis(8 * frame.len() as u64);
        let sent = start + shape.rate_kbit.map_or(Duration::ZERO, |rate| at_one_kbit / rate.get());
        self.busy_until = Some(sent);
        self.frames.push_back((sent + shape.delay, frame.to_vec()));
    }

    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.frames.front().map(|(due, _)| *due)
    }

    pub(crate) fn pop(&mut self, now: Instant) -> Option<Vec<u8>> {
        self.next_due().filter(|due| *due <= now)?;
        self.frames.pop_front().map(|(_, frame)| frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn arrived(queue: &mut Queue, now: Instant) -> Vec<u8> {
        std::iter::from_fn(|| queue.pop(now)).map(|frame| frame[0]).collect()
    }

    #[test]
    fn a_delay_that_shrinks_reorders_nothing() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        queue.push(&[1], Shape::default().delay(2000 * MS), now, 0);
        queue.push(&[2], Shape::default().delay(20 * MS), now, 0);
        assert!(arrived(&mut queue, now + 1999 * MS).is_empty());
        assert_eq!(arrived(&mut queue, now + 2000 * MS), [1, 2]);
    }

    #[test]
    fn a_burst_leaves_at_the_rate_and_loses_its_tail() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        // 100 ms a frame.
        (0..50).for_each(|number| queue.push(&[number; 1250], Shape::default().rate_kbit(100), now, 0));
        assert_eq!(arrived(&mut queue, now + 350 * MS), [0, 1, 2]);
        assert_eq!(arrived(&mut queue, now + 9000 * MS).last(), Some(&10));
    }

    #[test]
    fn the_given_share_is_lost() {
        for percent in [0, 20, 100] {
            let (mut queue, now) = (Queue::default(), Instant::now());
            (0..100).for_each(|random| queue.push(&[0], Shape::default().loss_percent(percent), now, random));
            assert_eq!(arrived(&mut queue, now).len(), usize::from(100 - percent));
        }
    }
}
