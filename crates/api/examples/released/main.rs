//! A sample program of each release, which must compile unchanged. Run one against a test cluster with the arguments `RELEASE ADDRESS`.
#![allow(deprecated, clippy::print_stdout)]

mod r070997e;
mod r0b91ab73;
mod r9470d44f;
mod rd2415432;
mod rf093005f;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [release, address] = arguments.as_slice() else { return Err("usage: released RELEASE ADDRESS".into()) };
    let client = floe_api::ApiClient::new(address, None, std::env::var("FLOE_TOKEN").ok())?;
    match release.as_str() {
        "070997e" => r070997e::run(&client).await?,
        "9470d44f" => r9470d44f::run(&client).await?,
        "d2415432" => rd2415432::run(&client).await?,
        "f093005f" => rf093005f::run(&client).await?,
        "0b91ab73" => r0b91ab73::run(&client).await?,
        other => return Err(format!("{other} is no release").into()),
    }
    Ok(())
}
