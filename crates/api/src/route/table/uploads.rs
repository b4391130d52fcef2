//! Routes: Pushed images and closures.

routes! {
    uploads "Pushed images and closures";

    /// List the [pushed images and Nix closures](../reference/uploads.md). `kind` is `image` or `closure`.
    Uploads: Get "/v1/uploads", Namespace(Cap::ListJobs), Server,
        () => Vec<crate::uploads::UploadListStub>, [list, query("kind")], uploads::list().await;

    /// Store an image or closure, once its blobs are on a majority of the servers. Send the `Missing` blobs, and repeat this request until
    /// the response is `Stored`. With `from`, a stage needs no `Blobs`: it gets those of that namespace's upload.
    PutUpload: Put "/v1/uploads", Namespace(Cap::SubmitJob), Server,
        crate::uploads::UploadRequest => crate::uploads::UploadStatus, [query("from")], uploads::put().await;

    /// Append the body to a blob of `size` bytes, if the server has exactly `offset` bytes of it. With `gzip`, the body is compressed. A
    /// complete blob with the wrong digest is discarded, with status 422; a full disk gives 507.
    PutUploadBlob(digest): Put "/v1/uploads/blob/{digest}", Namespace(Cap::SubmitJob), Server,
        Raw => crate::uploads::BlobStatus, [slow, max_body(crate::uploads::MAX_CHUNK_BYTES), query("size:int offset:int gzip:bool")],
        uploads::append(digest).await;

    /// List the CPU architectures of the nodes, commonest first. It needs `submit-job` or `list-jobs`.
    UploadArchitectures: Get "/v1/uploads/architectures", Handler, Server,
        () => Vec<String>, [], uploads::architectures().await;

    /// Read the digest, volumes, ports and health check of `image`. Unless it was pushed, the node with the name `node` looks it up.
    InspectImage: Get "/v1/uploads/inspect", Namespace(Cap::SubmitJob), Server,
        () => model::container::image_details::ImageDetails, [slow, query("image node")], image_details::read().await;

    /// Remove an image or closure that no job uses. If an image has other tags than `tag`, only that tag is removed.
    DeleteUpload(digest): Delete "/v1/upload/{digest}", Namespace(Cap::SubmitJob), Server,
        () => (), [query("tag")], uploads::remove(digest).await;
}
