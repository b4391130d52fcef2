{ services.floe.client.meta.role = "db"; }
