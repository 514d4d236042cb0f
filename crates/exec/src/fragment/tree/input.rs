//! Pulls the output of finished tasks from their nodes.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::try_join_all;
use meridian_datum::{DataType, Result};
use meridian_tuning::tunable;
use meridian_types::NodeId;
use prost::Message;

use super::wire::{Block, Input, Page, Request, Source, Verb};
use super::{VERSION, blocks};
use crate::context::Statement;
use crate::fragment::malformed;
use crate::ops::partial::Partial;
use crate::ops::{Next, Operator, Pieces};

tunable! {
    /// So many tasks are asked for their first page at once. Most have no second one.
    const SOURCES_AT_ONCE: usize = 8, small = 1;
}

/// Sends the messages of one query, and remembers the first node that did not answer.
pub(super) struct Link {
    query: Bytes,
    lost: OnceLock<NodeId>,
}

impl Link {
    pub(super) fn new(query: Bytes) -> Self {
        Link { query, lost: OnceLock::new() }
    }

    pub(super) fn lost(&self) -> Option<NodeId> {
        self.lost.get().copied()
    }

    pub(super) async fn ask<T: Message + Default>(
        &self,
        stmt: &Statement,
        node: NodeId,
        request: Request,
    ) -> Result<T> {
        let message = Request { version: VERSION, query: self.query.clone(), ..request }.encode_to_vec();
        let answer = stmt.cancel.guard(stmt.cluster.call_executor(node, message.into())).await?;
        let answer = answer.map_err(|error| {
            self.lost.get_or_init(|| node);
            crate::sql_error(error)
        })?;
        if node != stmt.cluster.local_node() {
            stmt.distribution.add_received(answer.len() as u64);
        }
        T::decode(answer).map_err(|_| malformed())
    }
}

/// Yields one partition of an earlier stage, in the order of its tasks.
pub(super) struct InputOp<'a> {
    stmt: &'a Statement,
    link: &'a Link,
    input: &'a Input,
    types: &'a [DataType],
    blocks: std::slice::Iter<'a, Block>,
    unasked: std::slice::Chunks<'a, Source>,
    pages: VecDeque<(&'a Source, Page)>,
    pieces: Pieces,
}

impl<'a> InputOp<'a> {
    pub(super) fn new(stmt: &'a Statement, link: &'a Link, input: &'a Input, types: &'a [DataType]) -> Self {
        let (blocks, unasked) =
            (input.blocks.iter(), input.sources.chunks(SOURCES_AT_ONCE.piece_of(input.sources.len())));
        InputOp {
            stmt,
            link,
            input,
            types,
            blocks,
            unasked,
            pages: VecDeque::new(),
            pieces: Pieces::default(),
        }
    }

    async fn fetch(&self, source: &Source, batch: u64) -> Result<Page> {
        let (stage, partition, number) = (self.input.stage, self.input.partition, source.number);
        let request =
            Request { verb: Verb::Fetch.into(), stage, number, partition, batch, ..Request::default() };
        self.link.ask(self.stmt, NodeId::new(source.node), request).await
    }

    async fn next_block(&mut self) -> Result<Option<Block>> {
        loop {
            match self.pages.pop_front() {
                Some((source, Page { block: Some(block), next })) => {
                    self.pages.push_front((source, Page { block: None, next }));
                    return Ok(Some(block));
                }
                Some((source, Page { next: Some(batch), .. })) => {
                    let page = self.fetch(source, batch).await?;
                    self.pages.push_front((source, page));
                }
                Some(_) => {}
                None => {
                    let Some(sources) = self.unasked.next() else { return Ok(self.blocks.next().cloned()) };
                    let fetches: Vec<_> = sources.iter().map(|source| self.fetch(source, 0)).collect();
                    let pages = try_join_all(fetches).await?;
                    self.pages = sources.iter().zip(pages).collect();
                }
            }
        }
    }
}

impl Operator for InputOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                if let Some(piece) = self.pieces.next() {
                    return Ok(Some(piece));
                }
                self.stmt.checkpoint().await?;
                let Some(block) = self.next_block().await? else { return Ok(None) };
                self.pieces = Pieces::of(blocks::unpack(&block, self.types)?);
            }
        })
    }

    /// The stage before has applied the partial aggregate.
    fn aggregate(&mut self, _: &Arc<Partial>) {}
}
