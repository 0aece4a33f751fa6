// tests/clients/plugin_cost.rs appends this file to the source of a plugin. The arguments of the program are the config and values. For each
// value and size of batches, it prints the CPU time for a record as `millrace plugin test --cost` measures it.

macro_rules! measure {
    ($each:ident, $function:ident) => {
        fn main() {
            millrace::testing::set_outputs(&["a", "b"]);
            let mut arguments = std::env::args().skip(1);
            let config: Config = millrace::serde_json::from_str(&arguments.next().unwrap()).unwrap();
            for value in arguments {
                for count in [1, 10, 100] {
                    let length = value.len() as u32;
                    let index = (0..count).flat_map(|at| [0, u32::MAX, at * length, length, 0, 0, 0, 0]).collect();
                    let batch = millrace::bindings::types::Batch { data: value.repeat(count as usize).into(), index };
                    let call = || {
                        let answer =
                            millrace::__private::$each(std::hint::black_box(&batch), |it| $function(&it, &config));
                        drop(std::hint::black_box(answer));
                    };
                    println!("{}", nanoseconds(call) / f64::from(count));
                }
            }
        }
    };
}

fn nanoseconds(call: impl Fn()) -> f64 {
    let (mut times, mut repeats) = (Vec::new(), 1);
    while times.len() < 5 {
        let began = thread_time();
        (0..repeats).for_each(|_| call());
        match thread_time() - began {
            time if time < 20_000_000 && times.is_empty() => repeats *= 2,
            time => times.push(time as f64 / f64::from(repeats)),
        }
    }
    times.sort_by(f64::total_cmp);
    times[2]
}

fn thread_time() -> i64 {
    /// `CLOCK_THREAD_CPUTIME_ID` of Linux.
    const CLOCK: i32 = 3;
    unsafe extern "C" {
        safe fn clock_gettime(clock: i32, time: &mut [i64; 2]) -> i32;
    }
    let mut time = [0; 2];
    assert_eq!(clock_gettime(CLOCK, &mut time), 0);
    time[0] * 1_000_000_000 + time[1]
}
