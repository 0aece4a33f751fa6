//! What a run measured: a latency histogram, error counts, a line of JSON.

use crate::wire::Res;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

/// Each power of two is split into this many buckets: errors are below 1.6 %.
const SUB: usize = 64;
const SUB_BITS: u32 = SUB.trailing_zeros();

/// A log-linear histogram of durations in nanoseconds.
#[derive(Clone)]
pub struct Histogram {
    buckets: Vec<u64>,
    count: u64,
    max: u64,
}

impl Histogram {
    pub fn new() -> Histogram {
        let buckets = vec![0; SUB * (65 - SUB_BITS as usize)];
        Histogram { buckets, count: 0, max: 0 }
    }

    pub fn add(&mut self, value: Duration) {
        let ns = value.as_nanos() as u64;
        // Values below SUB have a bucket each; above, the leading SUB_BITS + 1
        // bits of the value choose the bucket.
        let bucket = if ns < SUB as u64 {
            ns as usize
        } else {
            let shift = 63 - ns.leading_zeros() - SUB_BITS;
            SUB * shift as usize + (ns >> shift) as usize
        };
        self.buckets[bucket] += 1;
        self.count += 1;
        self.max = self.max.max(ns);
    }

    pub fn merge(&mut self, other: &Histogram) {
        for (a, b) in self.buckets.iter_mut().zip(&other.buckets) {
            *a += b;
        }
        self.count += other.count;
        self.max = self.max.max(other.max);
    }

    /// The upper edge of the bucket that holds quantile `q`, in milliseconds.
    pub fn quantile_ms(&self, q: f64) -> f64 {
        let rank = ((q * self.count as f64).ceil() as u64).max(1);
        let mut seen = 0;
        for (i, n) in self.buckets.iter().enumerate() {
            seen += n;
            if seen >= rank {
                let edge = if i < SUB {
                    i as u64
                } else {
                    let shift = i / SUB - 1;
                    (((i - SUB * shift) as u64 + 1) << shift) - 1
                };
                return edge.min(self.max) as f64 / 1e6;
            }
        }
        0.0
    }

    pub fn max_ms(&self) -> f64 {
        self.max as f64 / 1e6
    }
}

/// How often the server answered with each error code.
#[derive(Default)]
pub struct Errors(BTreeMap<i16, u64>);

impl Errors {
    pub fn add(&mut self, code: i16) {
        *self.0.entry(code).or_default() += 1;
    }

    /// Fails if there is any error code.
    pub fn check(&self, request: &str) -> Res<()> {
        match self.0.keys().next() {
            Some(code) => Err(format!("{request} answered with error {code}").into()),
            None => Ok(()),
        }
    }

    pub fn merge(&mut self, other: &Errors) {
        for (code, n) in &other.0 {
            *self.0.entry(*code).or_default() += n;
        }
    }
}

/// One line of JSON, and whether the run counts as successful.
pub struct Report {
    text: String,
    ok: bool,
}

impl Report {
    pub fn new(command: &str) -> Report {
        Report { text: format!("{{\"command\":\"{command}\""), ok: true }
    }

    pub fn int(mut self, name: &str, value: u64) -> Report {
        let _ = write!(self.text, ",\"{name}\":{value}");
        self
    }

    pub fn num(mut self, name: &str, value: f64) -> Report {
        let value = if value.is_finite() { value } else { 0.0 };
        let _ = write!(self.text, ",\"{name}\":{value:.3}");
        self
    }

    /// Quantiles in milliseconds, under `PREFIXp50_ms` and so on.
    pub fn latency(self, prefix: &str, h: &Histogram) -> Report {
        self.num(&format!("{prefix}p50_ms"), h.quantile_ms(0.5))
            .num(&format!("{prefix}p99_ms"), h.quantile_ms(0.99))
            .num(&format!("{prefix}p999_ms"), h.quantile_ms(0.999))
            .num(&format!("{prefix}max_ms"), h.max_ms())
    }

    pub fn errors(mut self, errors: &Errors) -> Report {
        let list: Vec<String> = errors.0.iter().map(|(c, n)| format!("\"{c}\":{n}")).collect();
        let _ = write!(self.text, ",\"errors\":{{{}}}", list.join(","));
        self.require(errors.0.is_empty())
    }

    /// The CPU seconds this process itself has used so far.
    pub fn client_cpu(self) -> Report {
        self.num("client_cpu_s", own_cpu_seconds())
    }

    pub fn require(mut self, condition: bool) -> Report {
        self.ok &= condition;
        self
    }

    pub fn ok(&self) -> bool {
        self.ok
    }

    pub fn line(&self) -> String {
        format!("{}}}", self.text)
    }
}

/// user + system time from /proc/self/stat, which counts in 1/100 s.
fn own_cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let after_name = stat.rsplit(')').next().unwrap_or("");
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let ticks = |i: usize| fields.get(i).and_then(|f| f.parse::<f64>().ok()).unwrap_or(0.0);
    (ticks(11) + ticks(12)) / 100.0
}

#[test]
fn quantiles_are_close() {
    let mut h = Histogram::new();
    for us in 1..=10_000 {
        h.add(Duration::from_micros(us));
    }
    for (q, ms) in [(0.5, 5.0), (0.99, 9.9), (0.999, 9.99)] {
        assert!((h.quantile_ms(q) / ms - 1.0).abs() < 0.016, "{q}: {}", h.quantile_ms(q));
    }
    assert_eq!(h.quantile_ms(1.0), 10.0);
    h.add(Duration::from_secs(1 << 40));
    assert_eq!(Histogram::new().quantile_ms(0.5), 0.0);
}
