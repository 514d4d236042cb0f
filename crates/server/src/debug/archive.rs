//! The command: asks the nodes, and writes the archive.

use std::fs::{File, OpenOptions};
use std::io;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use chrono::{Datelike, Timelike, Utc};
use futures::future::{BoxFuture, join_all};
use meridian_rpc::admin::AdminError;
use serde_json::Value;
use tokio::time::timeout;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::{CLUSTER, METRICS, PROCESS, Report};
use crate::commands::{STATUS_TIMEOUT, ask_all, get_json};
use crate::http::{cluster_json, hide_key_values};
use crate::{ServerError, Target};

/// A node that has not answered by then is left out. Its queries give up earlier.
const PART_TIMEOUT: Duration = Duration::from_secs(20);

/// The first node may be cut off from the quorum, so one more is asked for what it lacks.
const CLUSTER_TRIES: usize = 2;

/// A node to ask.
struct Source {
    /// Its folder in the archive.
    folder: String,
    target: Target,
    /// The nodes of a demo have only a port for HTTP.
    is_http: bool,
    is_live: bool,
}

impl Source {
    async fn ask(&self, part: &str) -> Result<Report, String> {
        let answer = if self.is_http {
            let path = format!("/api/v1/debug?part={part}");
            let answer = timeout(PART_TIMEOUT, get_json(&self.target.host, &path)).await;
            serde_json::from_value(answer.ok().flatten().ok_or("the node does not answer")?)
        } else {
            let client = self.target.client(PART_TIMEOUT).map_err(|error| error.to_string())?;
            serde_json::from_slice(&client.debug_report(part).await.map_err(|error| error.to_string())?)
        };
        answer.map_err(|_| {
            "the node has sent no report; it may be of an earlier release, or want a login".to_owned()
        })
    }
}

impl Report {
    /// Takes over the files of one part, into a folder. A file that one node has sent is not missing.
    fn merge(&mut self, folder: &str, part: &str, answer: Result<Report, String>) {
        let Report { files, missing } = answer
            .unwrap_or_else(|why| Report { missing: [(part.to_owned(), why)].into(), ..Report::default() });
        let path = |name: String| format!("{folder}/{name}");
        self.files.extend(files.into_iter().map(|(name, text)| (path(name), text)));
        self.missing.extend(missing.into_iter().map(|(name, why)| (path(name), why)));
        self.missing.retain(|name, _| !self.files.contains_key(name));
    }
}

/// `meridian debug zip`: writes an archive for a bug report. It names what it could not get, and succeeds nevertheless.
///
/// # Errors
/// The host does not answer, or the file exists or can't be written.
pub fn debug_zip<'a>(target: &'a Target, path: &'a Path) -> BoxFuture<'a, Result<(), ServerError>> {
    Box::pin(async move {
        let unwritable =
            |error: io::Error| ServerError::Usage { detail: format!("{}: {error}", path.display()) };
        let mut report = Report::default();
        let sources = find_nodes(target, &mut report).await?;
        if path.exists() {
            return Err(unwritable(io::ErrorKind::AlreadyExists.into()));
        }
        let parts: Vec<(&Source, &str)> =
            sources.iter().flat_map(|source| [(source, PROCESS), (source, METRICS)]).collect();
        let of_nodes = join_all(parts.iter().map(|(source, part)| source.ask(part)));
        let (answers, ()) = tokio::join!(of_nodes, ask_cluster(&sources, &mut report));
        for ((source, part), answer) in parts.iter().zip(answers) {
            report.merge(&source.folder, part, answer);
        }
        let missing: String =
            report.missing.iter().map(|(name, why)| format!("missing: {name}: {why}\n")).collect();
        print!("{missing}");
        report.files.insert("missing.txt".to_owned(), missing);
        let file =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(unwritable)?;
        write(file, &report).map_err(unwritable)?;
        println!(
            "{} has {} files, with names of objects, roles and machines, and no row",
            path.display(),
            report.files.len()
        );
        Ok(())
    })
}

/// Adds the cluster's status to the report, and returns its nodes.
async fn find_nodes(target: &Target, report: &mut Report) -> Result<Vec<Source>, ServerError> {
    let (mut status, is_http, members) = match ask_all(target).await {
        Ok(seen) => (cluster_json(&seen), false, seen),
        Err(ServerError::Admin(error @ AdminError::NotInitialised)) => {
            report.missing.insert("status.json".to_owned(), error.to_string());
            let folder = "nodes/host".to_owned();
            return Ok(vec![Source { folder, target: target.clone(), is_http: false, is_live: true }]);
        }
        Err(error) => match timeout(STATUS_TIMEOUT, get_json(&target.host, "/api/v1/cluster")).await {
            Ok(Some(status)) if status["nodes"].is_array() => (status, true, Vec::new()),
            _ => return Err(error),
        },
    };
    hide_key_values(&mut status["shards"]);
    report.add_json("status.json", &status);
    let source = |node: &Value| {
        let by_http = || Target::new(node["http_address"].as_str().unwrap_or_default().to_owned(), None);
        let member = members.iter().find(|seen| node["node"] == seen.address.node.get());
        Source {
            folder: format!("nodes/n{}", node["node"]),
            target: member.map_or_else(by_http, |seen| target.member(&members, &seen.address)),
            is_http,
            is_live: node["live"] == true,
        }
    };
    Ok(status["nodes"].as_array().into_iter().flatten().map(source).collect())
}

async fn ask_cluster(sources: &[Source], report: &mut Report) {
    let mut sources: Vec<&Source> = sources.iter().collect();
    sources.sort_by_key(|source| !source.is_live);
    for source in sources.into_iter().take(CLUSTER_TRIES) {
        let answer = source.ask(CLUSTER).await;
        let is_whole = answer.as_ref().is_ok_and(|answer| answer.missing.is_empty());
        if is_whole {
            report.missing.retain(|name, _| !name.starts_with(CLUSTER));
        }
        report.merge(CLUSTER, "all", answer);
        if is_whole {
            return;
        }
    }
}

fn write(file: File, report: &Report) -> io::Result<()> {
    let now = Utc::now();
    let [month, day, hour, minute] =
        [now.month(), now.day(), now.hour(), now.minute()].map(|part| part as u8);
    let time = zip::DateTime::from_date_and_time(now.year() as u16, month, day, hour, minute, 0);
    let options = SimpleFileOptions::default().last_modified_time(time.unwrap_or_default());
    let mut archive = ZipWriter::new(file);
    for (name, text) in &report.files {
        archive.start_file(format!("debug/{name}"), options)?;
        archive.write_all(text.as_bytes())?;
    }
    archive.finish()?.sync_all()
}
