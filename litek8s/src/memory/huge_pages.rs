//! Asks for transparent huge pages while a server's heap is large and in use.
//!
//! The objects of thousands of pods are spread over far more pages than the TLB covers. A small heap gains nothing and
//! would grow by the unused parts of its huge pages. An idle one would not shrink, because khugepaged fills the gaps that
//! the allocator has returned.

use std::ffi::{c_int, c_void};
use std::ops::Range;
use std::time::Duration;

use super::{allocator, cpu_time};

/// The resident anonymous memory from which a heap is large, in KiB.
const LARGE_KIB: u64 = 192 << 10;
const INTERVAL: Duration = Duration::from_secs(1);
/// The processor time in one interval from which a server is busy.
const BUSY: Duration = Duration::from_millis(250);
/// Huge pages are used until the server has not been both large and busy for this many intervals.
const LINGER: u32 = 30;
/// The least size of a mapping that is taken for the heap. mimalloc reserves 1 GiB at a time.
const LEAST_MAPPING: usize = 256 << 20;
const HUGE_PAGE: usize = 2 << 20;
/// Since Linux 6.1. The `libc` crate does not have it for every C library.
const MADV_COLLAPSE: c_int = 25;

/// Follows the load of the process for ever.
pub(crate) async fn follow_load() {
    let (mut policy, mut used) = (Policy::default(), cpu_time());
    loop {
        tokio::time::sleep(INTERVAL).await;
        let before = std::mem::replace(&mut used, cpu_time());
        let is_large = || anonymous_kib(&read("/proc/self/status")).is_some_and(|kib| kib >= LARGE_KIB);
        let advice = policy.next(used.saturating_sub(before) >= BUSY && is_large());
        if !advice.is_empty() {
            drop(tokio::task::spawn_blocking(move || advise(advice)).await);
        }
    }
}

#[derive(Default)]
struct Policy {
    /// The intervals until huge pages are given up.
    left: u32,
    has_collapsed: bool,
}

impl Policy {
    /// The advice for the heap after an interval. It is repeated under load, because the heap may have a new mapping.
    fn next(&mut self, is_large_and_busy: bool) -> &'static [c_int] {
        if !is_large_and_busy {
            let ends = self.left == 1;
            self.left = self.left.saturating_sub(1);
            return if ends { &[libc::MADV_NOHUGEPAGE] } else { &[] };
        }
        self.left = LINGER;
        // The first pages of the heap are its busiest, and khugepaged would take minutes to reach them.
        let is_first = !std::mem::replace(&mut self.has_collapsed, true);
        if is_first { &[libc::MADV_HUGEPAGE, MADV_COLLAPSE] } else { &[libc::MADV_HUGEPAGE] }
    }
}

fn advise(advice: &[c_int]) {
    // `MADV_COLLAPSE` does not heed this setting itself.
    let setting = read("/sys/kernel/mm/transparent_hugepage/enabled");
    if setting.is_empty() || setting.contains("[never]") {
        return;
    }
    allocator::keep_huge_pages_whole(advice.contains(&libc::MADV_HUGEPAGE));
    for heap in read("/proc/self/maps").lines().filter_map(heap_mapping) {
        for &advice in advice {
            if advice == MADV_COLLAPSE {
                let starts = (heap.start.next_multiple_of(HUGE_PAGE)..heap.end).step_by(HUGE_PAGE);
                starts
                    .filter(|at| is_mostly_resident(*at))
                    .for_each(|at| madvise(at..at + HUGE_PAGE, advice));
            } else {
                madvise(heap.clone(), advice);
            }
        }
    }
}

fn madvise(range: Range<usize>, advice: c_int) {
    // SAFETY: advice on huge pages changes no contents, whatever is mapped there by now. An error changes nothing.
    unsafe { libc::madvise(range.start as *mut c_void, range.len(), advice) };
}

/// Whether a huge page at `start` would add little memory. Never with pages above 4 KiB, where it has another size.
fn is_mostly_resident(start: usize) -> bool {
    let mut pages = [0_u8; HUGE_PAGE / 4096];
    // SAFETY: the kernel writes a byte for each page, and none is smaller than 4 KiB. An error leaves zeros.
    unsafe { libc::mincore(start as *mut c_void, HUGE_PAGE, pages.as_mut_ptr()) };
    pages.iter().filter(|page| **page & 1 == 1).count() > pages.len() * 2 / 3
}

/// Empty if the file cannot be read.
fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn anonymous_kib(status: &str) -> Option<u64> {
    status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?.parse().ok()
}

/// The addresses in a line of `/proc/self/maps`, if they are a large, private, writable and anonymous mapping.
fn heap_mapping(line: &str) -> Option<Range<usize>> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [addresses, "rw-p", _offset, _device, "0", ..] = fields.as_slice() else { return None };
    let (start, end) = addresses.split_once('-')?;
    let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
    (range.len() >= LEAST_MAPPING).then_some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_pages_last_as_long_as_the_load_and_the_heap_is_collapsed_once() {
        let mut policy = Policy::default();
        assert!(policy.next(false).is_empty());
        assert_eq!(policy.next(true), [libc::MADV_HUGEPAGE, MADV_COLLAPSE]);
        for _ in 0..2 {
            assert!((1..LINGER).all(|_| policy.next(false).is_empty()));
            assert_eq!(policy.next(true), [libc::MADV_HUGEPAGE]);
        }
        let at_rest: Vec<c_int> = (0..3 * LINGER).flat_map(|_| policy.next(false)).copied().collect();
        assert_eq!(at_rest, [libc::MADV_NOHUGEPAGE]);
        assert_eq!(policy.next(true), [libc::MADV_HUGEPAGE]);
    }

    #[test]
    fn only_large_anonymous_mappings_are_the_heap() {
        let heap = Some(0x4000_0000..0x8000_0000);
        assert_eq!(heap_mapping("40000000-80000000 rw-p 00000000 00:00 0 "), heap);
        assert_eq!(heap_mapping("40000000-80000000 rw-p 00000000 00:00 0      [anon:mimalloc]"), heap);
        for other in [
            "40000000-40200000 rw-p 00000000 00:00 0",
            "40000000-80000000 ---p 00000000 00:00 0",
            "40000000-80000000 rw-p 00000000 fe:00 1234      /var/lib/file",
            "",
        ] {
            assert_eq!(heap_mapping(other), None, "{other}");
        }
    }

    #[test]
    fn the_kernel_reports_the_anonymous_memory() {
        assert_eq!(anonymous_kib("VmRSS:\t  900 kB\nRssAnon:\t     512 kB\n"), Some(512));
        assert!(anonymous_kib(&read("/proc/self/status")).is_some_and(|kib| kib > 0));
    }
}
