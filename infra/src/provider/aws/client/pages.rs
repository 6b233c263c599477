//! Reads paginated listings, and handles "not found" in lookups by id.
//!
//! A listing is either complete or fails, because a partial one would make resources look deleted.

use std::future::Future;

use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;

use super::clients::AwsClients;
use crate::observed::ObservedResource;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::{CloudFailure, FailureClass};

/// Guards against endless pagination. A page has 5 to 1000 items and is occasionally empty, and a cluster has at most a
/// few thousand items.
const MAX_PAGES: usize = 1_000;

impl AwsClients {
    /// Reads all pages. `call` sends the request for a pagination token, and `split` extracts the items and the next
    /// token from the response.
    ///
    /// # Errors
    /// A request failed, or the listing exceeds [`MAX_PAGES`].
    pub(crate) async fn pages<T, O, E, F>(
        &self,
        action: &str,
        call: impl Fn(Option<String>) -> F,
        split: impl Fn(O) -> (Option<Vec<T>>, Option<String>),
    ) -> Result<Vec<T>, CloudFailure>
    where
        E: ProvideErrorMetadata + std::error::Error + 'static,
        F: Future<Output = Result<O, SdkError<E, HttpResponse>>>,
    {
        // Each page's `async move` block takes these references, so the closures remain for the next page.
        let call = &call;
        let split = &split;
        collect_pages(action, |token| async move {
            let response = self.read(action, || call(token.clone())).await?;
            let (items, next) = split(response);
            Ok((items.unwrap_or_default(), next))
        })
        .await
    }
}

/// Requests pages until one has no next token. An empty page with a token is not the end.
async fn collect_pages<T, F>(action: &str, mut page: impl FnMut(Option<String>) -> F) -> Result<Vec<T>, CloudFailure>
where
    F: Future<Output = Result<(Vec<T>, Option<String>), CloudFailure>>,
{
    let mut all = Vec::new();
    let mut token = None;
    for _ in 0..MAX_PAGES {
        let (items, next) = page(token.take()).await?;
        all.extend(items);
        match next {
            Some(next) if !next.is_empty() => token = Some(next),
            _ => return Ok(all),
        }
    }
    Err(CloudFailure {
        action: action.to_owned(),
        code: "endless answer".to_owned(),
        message: format!("the list does not end after {MAX_PAGES} pages"),
        class: FailureClass::Invalid,
    })
}

/// Maps "not found" to an empty list.
pub(crate) fn empty_if_not_found<T>(response: Result<Vec<T>, CloudFailure>) -> Result<Vec<T>, CloudFailure> {
    match response {
        Err(failure) if failure.class == FailureClass::Gone => Ok(Vec::new()),
        other => other,
    }
}

/// Converts every item. A malformed item fails the listing, because skipping it would make it look deleted.
pub(crate) fn convert_all<T>(
    action: &str,
    items: &[T],
    convert: impl Fn(&T) -> Option<ObservedResource>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    items
        .iter()
        .map(|item| convert(item).ok_or_else(|| incomplete_response(action, "readable item", FailureClass::Transient)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(class: FailureClass) -> CloudFailure {
        CloudFailure { action: "a".to_owned(), code: "c".to_owned(), message: "m".to_owned(), class }
    }

    fn run<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
    }

    #[test]
    fn pagination_continues_after_empty_page_with_token() {
        let responses = [(vec![1, 2], "a"), (vec![], "b"), (vec![3], "")];
        let mut requested = Vec::new();
        let all = run(collect_pages("x:List", |token| {
            requested.push(token);
            let (items, next) = responses[requested.len() - 1].clone();
            async move { Ok((items, Some(next.to_owned()))) }
        }));
        assert_eq!(all, Ok(vec![1, 2, 3]));
        assert_eq!(requested, [None, Some("a".to_owned()), Some("b".to_owned())]);
    }

    #[test]
    fn endless_or_failed_pagination_is_an_error() {
        let endless = run(collect_pages("x:List", |_| async { Ok((vec![0_u8], Some("again".to_owned()))) }));
        assert_eq!(endless.unwrap_err().to_string(), "x:List: endless answer: the list does not end after 1000 pages");
        let half = run(collect_pages("x:List", |token| async move {
            if token.is_some() { Err(failed(FailureClass::Denied)) } else { Ok((vec![0_u8], Some("a".to_owned()))) }
        }));
        assert_eq!(half, Err(failed(FailureClass::Denied)));
    }

    #[test]
    fn only_not_found_becomes_empty() {
        assert_eq!(empty_if_not_found(Ok(vec![1])), Ok(vec![1]));
        assert_eq!(empty_if_not_found::<i32>(Err(failed(FailureClass::Gone))), Ok(vec![]));
        for class in [FailureClass::Denied, FailureClass::Transient, FailureClass::Throttled, FailureClass::Credentials]
        {
            assert_eq!(empty_if_not_found::<i32>(Err(failed(class))), Err(failed(class)));
        }
    }

    #[test]
    fn malformed_item_fails_listing() {
        let failure = convert_all("ec2:DescribeVpcs", &[()], |()| None).unwrap_err();
        assert_eq!(failure.to_string(), "ec2:DescribeVpcs: incomplete answer: the response has no readable item");
        assert_eq!(convert_all::<()>("ec2:DescribeVpcs", &[], |()| None), Ok(vec![]));
    }
}
