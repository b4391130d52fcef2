//! Services whose address is a host name. Stub resolvers do not follow a CNAME record, so the response includes the target's records.

use super::{MAX_UDP_BYTES, encode};
use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RecordType},
};

/// A response that ends with a CNAME record and still needs the target's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alias {
    /// The query for the target.
    pub query: Vec<u8>,
    response: Vec<u8>,
    limit: u16,
}

impl Alias {
    pub(super) fn new(response: &Message, target: Name, kind: RecordType, limit: u16) -> Option<Self> {
        let (mut query, mut edns) = (Message::new(response.metadata.id, MessageType::Query, OpCode::Query), Edns::new());
        query.metadata.recursion_desired = true;
        query.add_query(Query::query(target, kind));
        edns.set_max_payload(MAX_UDP_BYTES);
        query.set_edns(edns);
        Some(Self { query: query.to_vec().ok()?, response: response.to_vec().ok()?, limit })
    }

    /// Builds the final response from the response to [`Self::query`], if there was one.
    pub fn complete(&self, target_response: Option<&[u8]>) -> Option<Vec<u8>> {
        let mut response = Message::from_vec(&self.response).ok()?;
        let target_response = target_response.and_then(|packet| Message::from_vec(packet).ok());
        match target_response.filter(|found| matches!(found.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain)) {
            Some(found) => {
                response.metadata.response_code = found.metadata.response_code;
                response.metadata.truncation = found.metadata.truncation;
                response.answers.extend(found.answers);
            }
            None => (response.metadata.response_code, response.answers) = (ResponseCode::ServFail, Vec::new()),
        }
        encode(response, self.limit.into())
    }
}
