//! Routes: Evaluations.

routes! {
    evals "Evaluations";

    /// List evaluations. Parameters: `job`, `status`.
    Evaluations: Get "/v1/evaluations", Namespace(Cap::ReadJob), Server,
        () => Vec<model::Evaluation>, [list, query("job status")], evals::list().await;

    /// Count evaluations.
    CountEvaluations: Get "/v1/evaluations/count", Namespace(Cap::ReadJob), Server,
        () => types::EvalCountResponse, [blocking, query("prefix filter")], eval_admin::count().await;

    /// Delete evaluations that have no allocations. The eval broker must be paused.
    DeleteEvaluations: Delete "/v1/evaluations", Management, Server,
        types::EvalDeleteRequest => types::EvalCountResponse, [], eval_admin::delete().await;

    /// Read an evaluation. `related` includes linked evaluations.
    Evaluation(id): Get "/v1/evaluation/{id}", Eval(Cap::ReadJob), Server,
        () => model::Evaluation, [blocking, query("related:bool")], evals::read(id).await;

    /// List an evaluation's allocations.
    EvaluationAllocations(id): Get "/v1/evaluation/{id}/allocations", Eval(Cap::ReadJob), Server,
        () => Vec<types::AllocationListStub>, [list], allocs::of_eval(id).await;
}
