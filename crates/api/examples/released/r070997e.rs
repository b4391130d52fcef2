//! Submits the running jobs again, and prints their allocations.

use floe_api::{ApiClient, ApiError, Rows, types::JobRegisterRequest};
use floe_model::{JobStatus, Nanos};

pub(crate) async fn run(client: &ApiClient) -> Result<(), ApiError> {
    for stub in client.jobs(Rows::with_prefix("")).await?.iter().filter(|stub| stub.status == JobStatus::Running) {
        let job = client.job(stub.id.as_str()).await?;
        let response = client.register_job(&JobRegisterRequest { job: Some(job), ..Default::default() }).await?;
        println!("evaluation {}", response.eval_id);
        for alloc in client.job_allocations(stub.id.as_str(), 0, Nanos::from_secs(1)).await?.value {
            println!("{} {}", alloc.name, alloc.client_status);
        }
    }
    Ok(())
}
