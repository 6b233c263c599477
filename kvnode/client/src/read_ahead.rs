//! Asks for the next page of a listing while the caller works on the current one.
//!
//! This is only a head start. A page that has failed meanwhile, for example because the caller blocked past its deadline,
//! is asked for again.

use futures_util::future::BoxFuture;
use http::header;
use kvnode_api::headers::KV_NEXT;
use kvnode_api::record_line;
use tokio::task::JoinHandle;

use super::call::{ApiCall, BufferedResponse};
use super::{Client, Error, LinePage, ListQuery, Page};

/// The request for a listing's next page. Dropping it cancels the request.
#[doc(hidden)]
pub struct PageAhead {
    target: String,
    task: JoinHandle<Result<BufferedResponse, Error>>,
}

impl Drop for PageAhead {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Client {
    /// Like [`Client::list`], for a caller that will want the next page too. `ahead` lasts from one page to the next.
    #[doc(hidden)]
    pub fn list_ahead<'a>(
        &'a self,
        query: &'a ListQuery,
        ahead: &'a mut Option<PageAhead>,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        // Boxed, so that the parsing of large responses is compiled in this crate, which is optimised.
        Box::pin(async move { self.send_ahead(query, ahead, |query| self.list_call(query, None)).await?.json() })
    }

    /// Like [`Client::list_ahead`], for a query of whole records.
    #[doc(hidden)]
    pub fn list_lines<'a>(
        &'a self,
        query: &'a ListQuery,
        ahead: &'a mut Option<PageAhead>,
    ) -> BoxFuture<'a, Result<LinePage, Error>> {
        let call_of = |query: &ListQuery| {
            let mut call = self.list_call(query, None);
            call.headers.push((header::ACCEPT, record_line::MEDIA_TYPE.to_owned()));
            call
        };
        Box::pin(async move { LinePage::from_response(self.send_ahead(query, ahead, call_of).await?) })
    }

    /// Returns the response for a page, and starts the request for the next one.
    async fn send_ahead(
        &self,
        query: &ListQuery,
        ahead: &mut Option<PageAhead>,
        call_of: impl Fn(&ListQuery) -> ApiCall,
    ) -> Result<BufferedResponse, Error> {
        let call = call_of(query);
        let early = match ahead.take() {
            Some(mut page) if page.target == call.path_and_query => (&mut page.task).await.ok(),
            _ => None,
        };
        let response = match early {
            Some(Ok(response)) if response.status.is_success() => response,
            _ => self.send(&call).await?,
        };

        if let Some(cursor) = response.header(&KV_NEXT) {
            *ahead = Some(self.start_page(call_of(&ListQuery { cursor: Some(cursor.to_owned()), ..query.clone() })));
            // On a runtime with one thread, the request leaves only while this task waits.
            tokio::task::yield_now().await;
        }
        Ok(response)
    }

    fn start_page(&self, call: ApiCall) -> PageAhead {
        let client = self.clone();
        let target = call.path_and_query.clone();
        PageAhead { target, task: tokio::runtime::Handle::current().spawn(async move { client.send(&call).await }) }
    }
}
