//! A method of `async_trait` behaves like the `async fn` that it was written as.
//!
//! In the macro's own crate, this test would have `syn` compiled a second time.

use std::fmt::Display;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use async_trait::{async_trait, boxed};

struct Word<'a>(&'a str);

#[async_trait]
trait Log: Send + Sync {
    async fn append(&mut self, first: &str, second: Word<'_>, pair: (u8, u8));

    async fn into_text(self: Arc<Self>) -> String;

    async fn holders(&self, counted: &Arc<()>, _: Arc<()>, _unused: Arc<()>) -> usize {
        Arc::strong_count(counted)
    }

    async fn shown(&self, mut number: u8) -> Box<dyn Display> {
        if number == 0 {
            return Box::new("none");
        }
        number += 1;
        Box::new(number)
    }
}

#[async_trait]
impl Log for String {
    async fn append(&mut self, first: &str, Word(second): Word<'_>, (a, b): (u8, u8)) {
        *self += &format!("{first} {second} {a} {b}");
    }

    async fn into_text(self: Arc<Self>) -> String {
        String::clone(&self)
    }
}

fn finish<T>(mut future: Pin<Box<dyn Future<Output = T> + Send + '_>>) -> T {
    match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("these methods wait for nothing"),
    }
}

#[test]
fn a_method_borrows_for_one_call_and_runs_when_it_is_polled() {
    let mut log: Box<dyn Log> = Box::new(String::new());
    drop(log.append("never", Word("polled"), (0, 0)));
    {
        let short = String::from("b");
        finish(log.append("a", Word(&short), (1, 2)));
    }
    assert_eq!(finish(Arc::<dyn Log>::from(log).into_text()), "a b 1 2");
}

#[test]
fn unused_arguments_live_until_the_future_ends() {
    let counted = Arc::new(());
    assert_eq!(finish(String::new().holders(&counted, counted.clone(), counted.clone())), 3);
    assert_eq!(Arc::strong_count(&counted), 1);
}

#[test]
fn returns_are_coerced_to_the_declared_type() {
    let shown = |number| finish(String::new().shown(number)).to_string();
    assert_eq!([shown(0), shown(1)], ["none", "2"]);
}

#[boxed]
async fn holders(counted: &Arc<()>, _unused: Arc<()>) -> usize {
    Arc::strong_count(counted)
}

#[test]
fn a_boxed_function_keeps_its_arguments_too() {
    let counted = Arc::new(());
    assert_eq!(finish(holders(&counted, counted.clone())), 2);
}
