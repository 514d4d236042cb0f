//! The entrance of a node's services: it checks the caller's certificate and the call's addressee, and reports
//! operators' calls to the audit log.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::{Request, Status};

use crate::addressee;
use crate::admin::{AdminHandler, Command};
use crate::caller::Caller;
use crate::security::{COMMAND_AGENT, Gate, OPERATOR};

/// The methods that call [`report`] themselves, whoever the caller is, because their arguments belong in the line.
const SELF_REPORTING: &[&str] = &[
    "AcceptClock",
    "Call",
    "Decommission",
    "Drain",
    "Init",
    "Recover",
    "RotateKey",
    "SetIsolation",
    "SetPostgresVersion",
    "SetTimeSource",
    "ShiftBack",
];

/// A service behind a [`Gate`].
#[derive(Clone)]
pub(crate) struct Guarded<S> {
    pub(crate) service: S,
    pub(crate) gate: Gate,
    pub(crate) admin: Arc<dyn AdminHandler>,
}

impl<S: NamedService> NamedService for Guarded<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for Guarded<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let caller = request.extensions().get::<Caller>();
        let admitted = self.gate.admit(caller);
        if admitted.is_ok()
            && let Some(refusal) = addressee::refusal(request.headers(), self.admin.addressee())
        {
            return Box::pin(async move { Ok(refusal.into_http::<Body>()) });
        }
        if let (Ok(()), Some(caller)) = (&admitted, caller) {
            caller.pass.settle();
        }
        let method = request.uri().path().rsplit('/').next().unwrap_or_default();
        let agent = request.headers().get(http::header::USER_AGENT).map(http::HeaderValue::as_bytes);
        let is_operator = caller.is_some_and(|caller| caller.subject.as_deref() == Some(OPERATOR))
            || agent.is_some_and(|agent| agent.starts_with(COMMAND_AGENT.as_bytes()));
        if admitted.is_ok() && (!is_operator || SELF_REPORTING.contains(&method)) {
            return Box::pin(self.service.call(request));
        }
        let command = Command { is_refused: admitted.is_err(), ..Command::named(method) };
        let (caller, admin, mut service) = (caller.cloned(), self.admin.clone(), self.service.clone());
        Box::pin(async move {
            let reported = report_of(&*admin, caller.as_ref(), command).await;
            if let Err(status) = reported.and(admitted) {
                return Ok(status.into_http::<Body>());
            }
            service.call(request).await
        })
    }
}

/// Reports a command before it runs. An error means that it must not run.
pub(crate) fn report<'a, T>(
    admin: &'a dyn AdminHandler,
    request: &Request<T>,
    command: Command,
) -> BoxFuture<'a, Result<(), Status>> {
    let caller = request.extensions().get::<Caller>().cloned();
    Box::pin(async move { report_of(admin, caller.as_ref(), command).await })
}

async fn report_of(
    admin: &dyn AdminHandler,
    caller: Option<&Caller>,
    mut command: Command,
) -> Result<(), Status> {
    if let Some(caller) = caller {
        command.user = caller.subject.as_deref().unwrap_or_default().to_owned();
        command.client = Some(caller.address);
        if caller.has_just_sent(&command) {
            return Ok(());
        }
    }
    admin.audit(&command).await.map_err(|error| Status::internal(error.to_string()))?;
    if let Some(caller) = caller {
        caller.note_sent(command);
    }
    Ok(())
}
