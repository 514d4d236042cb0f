//! The options of the output plugin, which connections and functions share.

use meridian_catalog::{Slot, SlotReader, TEST_DECODING, WAL2JSON, WHOLE_LOG};
use meridian_datum::{EvalContext, SqlError, SqlState};
use meridian_exec::{ChangeStream, Wanted};
use meridian_stream::{Encoder, PgOutput, Plugin, TestDecoding, Wal2Json};
use meridian_types::Timestamp;

use crate::activity::SessionInfo;
use crate::node::Services;
use crate::replication::command::{is_on, two_phase};

/// The newest version of the plugin's protocol.
const PROTOCOL_MAX: u32 = 4;

/// A slot's output plugin, and the changes that it is asked for.
pub struct PluginOptions {
    plugin: Box<dyn Plugin>,
    publications: Vec<String>,
    messages: bool,
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

impl PluginOptions {
    /// Values will have the formats of `context`.
    pub fn of(slot: &Slot, options: &[(String, String)], mut context: EvalContext) -> Result<Self, SqlError> {
        context.clock = None;
        let plugin: Box<dyn Plugin> = match slot.plugin.as_str() {
            WAL2JSON => Box::new(Wal2Json::new(options, context)?),
            TEST_DECODING => Box::new(TestDecoding::new(options, context)?),
            _ => return Self::of_pgoutput(options, context),
        };
        Ok(PluginOptions { plugin, publications: vec![WHOLE_LOG.to_owned()], messages: true })
    }

    /// `false` if messages need not be text.
    pub fn is_textual(&self) -> bool {
        self.plugin.is_textual()
    }

    fn of_pgoutput(options: &[(String, String)], context: EvalContext) -> Result<Self, SqlError> {
        let (mut version, mut publications, mut is_binary, mut messages) = (0, None, false, false);
        for (at, (name, value)) in options.iter().enumerate() {
            if options[..at].iter().any(|(other, _)| other == name) {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options"));
            }
            match name.as_str() {
                "proto_version" => {
                    version = value.parse().map_err(|_| invalid("invalid proto_version".into()))?;
                }
                "publication_names" => {
                    let names = meridian_catalog::split_names(value)
                        .filter(|names| !names.is_empty() && names.iter().all(|name| name != WHOLE_LOG));
                    let error = || SqlError::new(SqlState::INVALID_NAME, "invalid publication_names syntax");
                    publications = Some(names.ok_or_else(error)?);
                }
                "binary" => is_binary = is_on(name, value)?,
                "messages" => messages = is_on(name, value)?,
                // The option allows to send a transaction before its commit, and does not demand it.
                "origin" if value.eq_ignore_ascii_case("any") => {}
                "origin" if value.eq_ignore_ascii_case("none") => {
                    return Err(SqlError::unsupported("origin = none")
                        .with_hint("Changes do not record their origin."));
                }
                "origin" => return Err(invalid(format!("unrecognized origin value: \"{value}\""))),
                "streaming" if value.eq_ignore_ascii_case("parallel") => {}
                "streaming" => _ = is_on(name, value)?,
                "two_phase" if !is_on(name, value)? => {}
                "two_phase" => return Err(two_phase()),
                _ => return Err(invalid(format!("unrecognized pgoutput option: {name}"))),
            }
        }
        if !(1..=PROTOCOL_MAX).contains(&version) {
            let bound = if version == 0 { "1 or higher" } else { "4 or lower" };
            let message =
                format!("client sent proto_version={version} but server only supports protocol {bound}");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let publications =
            publications.ok_or_else(|| invalid("publication_names parameter missing".into()))?;
        Ok(PluginOptions {
            plugin: Box::new(PgOutput::new(Encoder { is_binary, context })),
            publications,
            messages,
        })
    }

    /// The changes of the slot's database after a moment.
    pub fn stream(self, shared: &Services, slot: &Slot, regions: bool, after: Timestamp) -> ChangeStream {
        let wanted = Wanted {
            database: slot.database,
            publications: self.publications,
            messages: self.messages,
            regions,
            has_near_places: shared.server.cluster.has(meridian_types::Gate::Jobs4),
        };
        ChangeStream::new(shared.kv.clone(), shared.catalog.clone(), wanted, after, self.plugin)
    }
}

/// The error of a stream, which is that of a lost slot where a shard does not reach back far enough.
pub fn of_slot(name: &str, error: SqlError) -> SqlError {
    if error.state != SqlState::SNAPSHOT_TOO_OLD {
        return error;
    }
    let message = format!("cannot read from logical replication slot \"{name}\"");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("A shard has given up changes that the subscriber has not read yet, by \"gc.ttl\" or \"gc.dropped_ttl\", or this site was copied after them.")
        .with_hint("Drop the slot, make it anew and copy the tables again.")
}

/// A session as slots know it.
pub fn slot_reader(shared: &Services, info: &SessionInfo) -> SlotReader {
    let start = Timestamp::from_nanos(info.started.unsigned_abs());
    SlotReader { node: shared.cluster.local_node(), pid: info.pid, start }
}
