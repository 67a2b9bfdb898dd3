//! Decides who answers a request: the cache, the cluster, or the last answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use conclave_client::{Body, Error, Secret};
use conclave_proto::wire::HEADER_TOKEN;
use http_body_util::{Either, Full};
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};

use super::caches::Answers;
use super::query::{ANSWER_BYTES_MAX, Question, whole};
use super::{HEADER_CACHE, Payload, Proxy, Who, failed, from_cache, refusal, secret_header, stale};
use crate::cache::{Access, Cause, Fault, Mark, Served, look_up};

/// How long a read waits for the cluster if there is an earlier answer: a change of leaders takes less.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a request waits for a login that is under way.
const LOGIN_PATIENCE: Duration = Duration::from_secs(5);

/// A read whose answer may be kept.
struct Read<'r> {
    answers: Answers,
    question: &'r Question,
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Proxy {
    /// `wants_newest`: the cluster is asked, even if an answer is fresh.
    pub(super) async fn decide(
        &self,
        who: &Who,
        question: Option<&Question>,
        request: Request<Bytes>,
        wants_newest: bool,
    ) -> Response<Payload> {
        let read = self.caches.as_ref().zip(question).and_then(|(caches, question)| {
            let answers = match who {
                Who::Agent => Arc::clone(&caches.own),
                Who::Other(token) => caches.of_token(token.as_ref()?),
            };
            Some(Read { answers, question })
        });
        let read = read.as_ref();
        let takes_fresh =
            !wants_newest && self.caches.as_ref().is_some_and(|caches| caches.has_static_secrets);
        if let Some(served) = read.filter(|_| takes_fresh).and_then(|read| read.answers.fresh(read.question))
        {
            return self.served(served);
        }
        if let Who::Other(token) = who {
            return self.pass_on(token.as_ref(), read, request).await.0;
        }
        let mut may_repeat = true;
        loop {
            let Some(token) = self.own_token(read).await else { return self.without_token(read) };
            let mut request = request.clone();
            request.headers_mut().remove(AUTHORIZATION);
            request.headers_mut().remove(HEADER_TOKEN);
            request.headers_mut().extend(
                secret_header(token.expose()).map(|token| (HeaderName::from_static(HEADER_TOKEN), token)),
            );
            let (response, cause) = self.pass_on(Some(&token), read, request).await;
            if !(may_repeat && cause == Some(Cause::InvalidToken) && self.is_replaced(&token).await) {
                return response;
            }
            // Nothing was done with a token that is refused.
            may_repeat = false;
        }
    }

    /// The agent's token, after a login that is under way.
    async fn own_token(&self, read: Option<&Read<'_>>) -> Option<Secret<String>> {
        let (token, contact) = (&self.link.token, &self.link.contact);
        let mut access = token.access.subscribe();
        let logged_in = async {
            access.wait_for(|access| !matches!(access, Access::Pending | Access::Revoked)).await.is_ok()
        };
        if token.token().is_none() {
            let has_last = read.is_some_and(|read| read.answers.last(read.question).is_some());
            tokio::select! {
                _ = tokio::time::timeout(LOGIN_PATIENCE, logged_in) => {}
                () = contact.give_up_after(PATIENCE * 2), if has_last => {}
                () = contact.lost() => {}
            }
        }
        token.token()
    }

    /// Whether the agent's token is indeed refused, and its login has noticed.
    async fn is_replaced(&self, token: &Secret<String>) -> bool {
        let Ok(client) = self.link.client.with_token(token) else { return false };
        let mut access = self.link.token.access.subscribe();
        let noticed = async {
            // The refusal may have been about a token in the request's body.
            if !look_up(&client).await.is_err_and(|fault| fault.cause == Cause::InvalidToken) {
                return false;
            }
            self.link.token.failed(Cause::InvalidToken);
            let is_other =
                |access: &Access| access.token().is_none_or(|now| !now.matches(token.expose().as_ref()));
            access.wait_for(is_other).await.is_ok()
        };
        tokio::time::timeout(LOGIN_PATIENCE, noticed).await.unwrap_or(false)
    }

    fn without_token(&self, read: Option<&Read<'_>>) -> Response<Payload> {
        if self.link.token.is_refused() {
            return refusal(
                StatusCode::FORBIDDEN,
                "permission denied: the cluster refuses the agent's login",
            );
        }
        let is_outage =
            !self.link.contact.responds() || matches!(*self.link.token.access.borrow(), Access::Offline);
        if let Some(served) = read.filter(|_| is_outage).and_then(|read| read.answers.last(read.question)) {
            return self.served(served);
        }
        count(&self.counts.failed);
        let why = if is_outage { "no node responds" } else { "its log says why" };
        refusal(StatusCode::SERVICE_UNAVAILABLE, &format!("the agent has not logged in yet: {why}"))
    }

    /// Also returns why the cluster has said 403.
    async fn pass_on(
        &self,
        token: Option<&Secret<String>>,
        read: Option<&Read<'_>>,
        request: Request<Bytes>,
    ) -> (Response<Payload>, Option<Cause>) {
        let contact = &self.link.contact;
        if let Some(read) = read
            && let Some(served) = read.answers.leased(read.question, PATIENCE).await
        {
            return (self.served(served), None);
        }
        let last = || {
            let read = read?;
            let served = read.answers.last(read.question)?;
            // Its answer ends the outage.
            read.answers.revalidate(read.question);
            Some(self.served(served))
        };
        if !contact.responds()
            && let Some(response) = last()
        {
            return (response, None);
        }
        let is_change = !matches!(request.method().as_str(), "GET" | "LIST" | "HEAD");
        let changed = is_change.then(|| request.uri().path().trim_start_matches("/v1/").to_owned());
        let mark = read.map(|read| read.answers.mark());
        let has_last = read.is_some_and(|read| read.answers.last(read.question).is_some());
        let hardly_answered = async {
            contact.lost().await;
            tokio::time::sleep(PATIENCE).await;
        };
        let sent = tokio::select! {
            sent = self.link.client.forward(request) => sent.map_err(Some),
            () = contact.give_up_after(PATIENCE), if has_last => Err(None),
            () = hardly_answered, if read.is_some() => Err(None),
        };
        if let Some((caches, path)) = self.caches.as_ref().zip(changed) {
            caches.doubt(&percent_encoding::percent_decode_str(&path).decode_utf8_lossy());
        }
        let error = match sent {
            Ok(response) => match self.received(response, read.zip(token).zip(mark)).await {
                Some(received) => return received,
                None => None,
            },
            Err(error) => error,
        };
        contact.doubt();
        if let Some(response) = error.as_ref().is_none_or(Error::is_outage).then(last).flatten() {
            return (response, None);
        }
        count(&self.counts.failed);
        (failed(error), None)
    }

    /// Learns from the cluster's answer, and passes it on. `None`: it broke off.
    async fn received(
        &self,
        response: Response<Body>,
        kept: Option<((&Read<'_>, &Secret<String>), Mark)>,
    ) -> Option<(Response<Payload>, Option<Cause>)> {
        count(&self.counts.cluster);
        let status = response.status();
        let length = response
            .headers()
            .get(CONTENT_LENGTH)
            .and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
        let is_kept = status == StatusCode::OK
            && kept.is_some()
            && length.is_some_and(|length| length <= ANSWER_BYTES_MAX);
        if !is_kept && !status.is_client_error() {
            if let Some(((read, _), _)) = kept {
                read.answers.fail(read.question, Fault::new(Cause::Other, "its answer is not kept"));
            }
            return Some((response.map(Either::Right), None));
        }
        let mut answer = Response::new(());
        (*answer.status_mut(), *answer.headers_mut()) = (status, response.headers().clone());
        let body = whole(response).await?;
        let cause = (!is_kept).then(|| Cause::of(status.as_u16(), &String::from_utf8_lossy(&body)));
        match (kept, cause, &self.caches) {
            (Some(((read, _), _)), Some(cause), _) => {
                read.answers.fail(read.question, Fault::new(cause, "it is refused"))
            }
            (Some(((read, token), mark)), None, Some(caches)) => {
                let settings = &caches.settings;
                let kept = read.question.answer(body.clone(), settings.refresh);
                let is_of_use = kept.lease.is_some()
                    || caches.has_static_secrets
                    || kept.paths.iter().all(|path| !(settings.offline_max)(path).is_zero());
                if is_of_use {
                    read.answers.keep(read.question, kept, token, mark);
                }
                answer.headers_mut().insert(HEADER_CACHE, HeaderValue::from_static("MISS"));
            }
            _ => {}
        }
        Some((answer.map(|()| Either::Left(Full::new(body))), cause))
    }

    fn served(&self, served: Served) -> Response<Payload> {
        if served.is_stale {
            count(&self.counts.stale);
            return stale(served);
        }
        count(&self.counts.cache);
        from_cache(served, "HIT")
    }
}
