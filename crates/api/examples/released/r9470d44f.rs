//! Stores the number of nodes in a variable, unless another writer was faster.

use floe_api::{ApiClient, ApiError, Rows, types::Variable};

pub(crate) async fn run(client: &ApiClient) -> Result<(), ApiError> {
    let mut variable = match client.variable("sample").await {
        Err(ApiError::Refused { status: 404, .. }) => Variable { path: "sample".to_owned(), ..Default::default() },
        found => found?,
    };
    variable.items.insert("nodes".to_owned(), client.nodes(Rows::filtered(None)).await?.len().to_string());
    client.put_variable(&variable, Some(variable.modify_index)).await.map(drop)
}
