//! Cuts the stream of another cluster into server-sent events, within limits on size and rate.

use anyhow::{Context as _, ensure};
use axum::body::{Body, BodyDataStream};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_stream::StreamExt as _;

const FRAME_BYTES_MAX: usize = 1 << 20;
/// A longer event waits for one of so many places, which all sites share, and must then arrive in time.
const SMALL_FRAME_BYTES: usize = 64 << 10;
static LARGE_FRAMES: Semaphore = Semaphore::const_new(24);
const LARGE_FRAME_DEADLINE: Duration = Duration::from_secs(5);
/// Flow control makes a faster sender wait.
const BYTES_PER_US_MAX: usize = 2;

pub(crate) struct FrameReader {
    chunks: BodyDataStream,
    buffer: Vec<u8>,
    /// Where the next event begins in `buffer`.
    start: usize,
    /// No event ends before this place.
    searched: usize,
    place: Option<(SemaphorePermit<'static>, tokio::time::Instant)>,
}

impl FrameReader {
    pub(crate) fn new(body: Body) -> FrameReader {
        FrameReader {
            chunks: body.into_data_stream(),
            buffer: Vec::new(),
            start: 0,
            searched: 0,
            place: None,
        }
    }

    /// The next event, with the empty line that ends it.
    pub(crate) async fn next(&mut self) -> anyhow::Result<String> {
        loop {
            let mut pairs = self.buffer[self.searched..].windows(2);
            if let Some(at) = pairs.position(|pair| pair == b"\n\n") {
                let end = self.searched + at + 2;
                let frame = self.buffer[self.start..end].to_vec();
                (self.start, self.searched) = (end, end);
                // The caller may wait for a slow browser before it asks again.
                if self.place.take().is_some() {
                    self.drop_taken();
                }
                return String::from_utf8(frame).context("it sent data that is not text");
            }
            if self.start > 0 {
                self.drop_taken();
            }
            self.searched = self.buffer.len().saturating_sub(1);
            self.read().await?;
        }
    }

    fn drop_taken(&mut self) {
        self.buffer = self.buffer.split_off(self.start);
        (self.start, self.searched) = (0, 0);
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        if self.buffer.len() > SMALL_FRAME_BYTES && self.place.is_none() {
            let permit = LARGE_FRAMES.acquire().await?;
            self.place = Some((permit, tokio::time::Instant::now() + LARGE_FRAME_DEADLINE));
        }
        let chunk = match self.place.as_ref().map(|(_, end)| *end) {
            Some(end) => tokio::time::timeout_at(end, self.chunks.next())
                .await
                .context("it sent a large event too slowly")?,
            None => self.chunks.next().await,
        };
        let chunk = chunk.context("it closed the stream")?;
        let chunk = chunk.ok().context("the connection was lost")?;
        ensure!(
            self.buffer.len() + chunk.len() <= FRAME_BYTES_MAX,
            "it sent an event of more than {FRAME_BYTES_MAX} bytes"
        );
        self.buffer.extend_from_slice(&chunk);
        let pause_us = 1 + chunk.len() / BYTES_PER_US_MAX;
        tokio::time::sleep(Duration::from_micros(pause_us as u64)).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;

    #[tokio::test]
    async fn events_are_whole_however_they_are_cut_and_none_is_endless() {
        let pieces = ["a\n", "\nb\n\nc", "d\n\n"].map(str::to_owned);
        let pieces = pieces
            .into_iter()
            .chain(std::iter::repeat("x".repeat(300_000)));
        let pieces = tokio_stream::iter(pieces.map(Ok::<_, Infallible>));
        let mut reader = FrameReader::new(Body::from_stream(pieces));
        for wanted in ["a\n\n", "b\n\n", "cd\n\n"] {
            assert_eq!(reader.next().await.unwrap(), wanted);
        }
        let error = reader.next().await.unwrap_err();
        assert!(error.to_string().contains("more than"), "{error}");
    }
}
