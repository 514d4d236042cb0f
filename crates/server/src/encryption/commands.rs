//! `meridian key new` and `meridian key rotate`.

use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use meridian_master_key::MasterKey;
use meridian_rpc::admin::{AdminError, Rotation};

use crate::{ServerError, Target};

/// A step may wait behind other compactions.
const STEP_TIMEOUT: Duration = Duration::from_secs(3_600);

/// A rewritten file stays until its last reader has ended. The command waits this long for that.
const STALL_MAX: Duration = Duration::from_secs(600);
const ASK_AGAIN: Duration = Duration::from_millis(200);

const PRINT_EVERY: Duration = Duration::from_secs(2);

/// Writes a new master key into a file that does not exist yet, and prints its URL.
///
/// # Errors
/// The file exists, or can't be written.
pub fn key_new(file: &Path) -> Result<(), ServerError> {
    let created = meridian_master_key::create_key_file(file).and_then(|()| file.canonicalize());
    let path = created.map_err(|error| ServerError::Usage {
        detail: format!("cannot create {}: {error}", file.display()),
    })?;
    let escaped = path.to_string_lossy().replace('%', "%25").replace('?', "%3F").replace('#', "%23");
    println!("file://{escaped}");
    Ok(())
}

fn describe(left: &Rotation) -> String {
    format!("{} files of {:.1} MB", left.files_left, left.bytes_left as f64 / 1e6)
}

/// Lets the node at a host begin a data key, unless it `resumes`, and rewrite its files of earlier keys. `new_key`
/// is the URL of its master key from then on.
///
/// # Errors
/// The node is plain, does not answer, or can't use the master key or rewrite a file. Nothing is lost then.
pub fn key_rotate(
    target: &Target,
    resumes: bool,
    new_key: Option<String>,
) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        // A secret that was given by mistake must not reach the node's audit log.
        if let Some(Err(error)) = new_key.as_deref().map(MasterKey::parse) {
            return Err(ServerError::Usage { detail: format!("--new-key: {error}") });
        }
        let client = target.steady_client(STEP_TIMEOUT).await?;
        let mut left = client.rotate_key(!resumes, new_key.clone()).await?;
        match new_key {
            Some(url) if url == left.master_key => {
                println!("the master key is {url}; name it in the node's --key")
            }
            Some(_) => {
                let detail =
                    "the node has not taken the master key: a node of 0.4 needs a restart with --old-key";
                return Err(AdminError::Failed { detail: detail.to_owned() }.into());
            }
            None => {}
        }
        println!("data key {} is active; {} are to be rewritten", left.key, describe(&left));
        let interrupted = |why: String| AdminError::Failed {
            detail: format!("{why}; `meridian key rotate --resume` goes on"),
        };
        let (mut printed, mut advanced) = (Instant::now(), Instant::now());
        while left.files_left > 0 {
            let after =
                client.rotate_key(false, None).await.map_err(|error| interrupted(error.to_string()))?;
            if after != left {
                advanced = Instant::now();
            } else if advanced.elapsed() < STALL_MAX {
                tokio::time::sleep(ASK_AGAIN).await;
            } else {
                return Err(
                    interrupted(format!("{} are still in use, as by a long scan", describe(&left))).into()
                );
            }
            left = after;
            if left.files_left > 0 && printed.elapsed() >= PRINT_EVERY {
                printed = Instant::now();
                println!("{} are left", describe(&left));
            }
        }
        println!(
            "rotated: the files have data key {}; the manifests follow at the node's next start",
            left.key
        );
        Ok(())
    })
}
