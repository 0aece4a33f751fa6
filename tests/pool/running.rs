//! The process of a job.

use crate::jobs::Job;
use crate::outcome::Outcome;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// A job that has started.
pub struct Running {
    name: String,
    pid: libc::pid_t,
    began: Instant,
    /// A file, because a pipe stays open for as long as any server that the tests have started.
    output: PathBuf,
}

impl Running {
    pub fn start(mut job: Job, output: PathBuf) -> io::Result<Self> {
        let file = File::create(&output)?;
        let child = job.command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?;
        Ok(Self { name: job.name, pid: child.id().cast_signed(), began: Instant::now(), output })
    }

    /// Returns the outcome if the job has ended. It must not be called again after that.
    pub fn poll(&mut self) -> io::Result<Option<Outcome>> {
        let Some((status, cpu)) = try_wait(self.pid)? else { return Ok(None) };
        let mut output = String::from_utf8_lossy(&fs::read(&self.output)?).into_owned();
        if !status.success() {
            output.push_str(&format!("the program ended with {status}\n"));
        }
        let elapsed = self.began.elapsed();
        Ok(Some(Outcome { name: self.name.clone(), is_success: status.success(), elapsed, cpu, output }))
    }
}

/// Returns the status of a child that has ended, and the processor time of it and of the children that it has waited for.
#[expect(unsafe_code, reason = "the standard library does not report the processor time of a child")]
fn try_wait(pid: libc::pid_t) -> io::Result<Option<(ExitStatus, Duration)>> {
    let mut status = 0;
    // SAFETY: the struct has only integers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are valid during the call.
    match unsafe { libc::wait4(pid, &raw mut status, libc::WNOHANG, &raw mut usage) } {
        0 => Ok(None),
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(Some((ExitStatus::from_raw(status), duration(usage.ru_utime) + duration(usage.ru_stime)))),
    }
}

fn duration(time: libc::timeval) -> Duration {
    Duration::from_secs(time.tv_sec.unsigned_abs()) + Duration::from_micros(time.tv_usec.try_into().unwrap_or(0))
}
