//! Ends a node whose disk has hung for too long, so that its supervisor can start it elsewhere.

use std::sync::Weak;
use std::time::Duration;

use meridian_member::Member;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Watches from a thread of its own, since any other may be waiting for the disk. The thread ends with the member.
pub(crate) fn watch_disk(member: Weak<Member>) -> std::io::Result<()> {
    let watch = move || {
        while let Some(is_lost) = member.upgrade().map(|member| member.is_disk_lost()) {
            if is_lost {
                tracing::error!("the disk has hung for longer than disks.exit_after: this node exits");
                // An orderly stop would join threads and close engines, and both would hang. This is as safe as a crash.
                meridian_kernel::exit_at_once(1);
            }
            std::thread::sleep(LOOK_EVERY);
        }
    };
    std::thread::Builder::new().name("watchdog".to_owned()).spawn(watch).map(drop)
}
