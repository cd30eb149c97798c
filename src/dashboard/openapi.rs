//! The description of the HTTP API in OpenAPI 3.1, made from the columns of the rows.

use serde_json::{json, Value};

use crate::state::{Column, ColumnType, RowKind, KINDS, LIMIT_MAX};

fn schema_of(column: &Column) -> Value {
    let of = match column.of {
        ColumnType::Text | ColumnType::Id => "string",
        ColumnType::Integer => "integer",
        ColumnType::Boolean => "boolean",
        ColumnType::List => "array",
        ColumnType::Map => "object",
    };
    json!({ "type": [of, "null"], "description": column.doc })
}

fn page_of(kind: &RowKind) -> Value {
    let properties: Value = kind.columns.iter().map(|column| (column.name, schema_of(column))).collect();
    let required: Value = kind.columns.iter().map(|column| column.name).collect();
    json!({
        "type": "object",
        "required": ["rows", "total", "next", "dropped", "warnings"],
        "properties": {
            "rows": { "type": "array", "items": { "type": "object", "required": required, "properties": properties } },
            "total": { "type": "integer", "description": "The rows that match the filters, on all pages." },
            "next": { "type": ["string", "null"], "description": "The cursor of the next page." },
            "dropped": { "type": "integer", "description": "Records that were dropped under load, or for newer ones." },
            "warnings": { "type": "array", "items": { "type": "string" }, "description": "Why rows may be missing." },
        },
    })
}

fn parameter(place: &str, name: &str, description: &str, schema: Value) -> Value {
    json!({ "in": place, "name": name, "description": description, "schema": schema, "required": place == "path" })
}

fn operation(summary: &str, parameters: &[Value], media: &str, schema: Value) -> Value {
    let error = json!({ "type": "object", "required": ["error"], "properties": { "error": { "type": "string" } } });
    json!({
        "summary": summary,
        "parameters": parameters,
        "responses": {
            "200": { "description": "Success.", "content": { media: { "schema": schema } } },
            "default": {
                "description": "400: invalid request. 401: no valid credential. 403: not allowed. 404: not found. 429: too many requests. 503: the cluster does not answer.",
                "content": { "application/json": { "schema": error } },
            },
        },
    })
}

pub(super) fn description() -> Value {
    let (text, json) = (json!({ "type": "string" }), "application/json");
    let filter = "COLUMN=A|B, or with one of != < <= > >= ~ (contains). All filters must hold.";
    let list = [
        parameter("query", "filter", filter, json!({ "type": "array", "items": text })),
        parameter("query", "sort", "A column; with a leading '-' in descending order.", text.clone()),
        parameter(
            "query",
            "limit",
            "Rows in a page.",
            json!({ "type": "integer", "minimum": 1, "maximum": LIMIT_MAX, "default": 100 }),
        ),
        parameter("query", "cursor", "`next` of the previous page.", text.clone()),
    ];
    let get =
        |summary, parameters: &[Value], media, schema| json!({ "get": operation(summary, parameters, media, schema) });
    let mut paths: Value = KINDS
        .iter()
        .map(|kind| (format!("/api/v1/{}", kind.name), get(kind.doc, &list, json, page_of(kind))))
        .collect();
    let (id, object) =
        ([parameter("path", "id", "An id, or its beginning.", text.clone())], json!({ "type": "object" }));
    let sentences = json!({ "type": "array", "items": text });
    paths["/api/v1/explain/{id}"] =
        get("What a task, object, actor or placement group waits for.", &id, json, sentences);
    paths["/api/v1/timeline"] = get("Task events as a Chrome trace.", &list[..1], json, object.clone());
    paths["/api/v1/kinds"] = get("The kinds of rows, with their columns.", &[], json, json!({ "type": "array" }));
    paths["/api/v1/live"] = get("An overview, about every second.", &[], "text/event-stream", text.clone());
    paths["/metrics"] = get("Metrics for Prometheus.", &[], "text/plain", text);
    paths["/healthz"] =
        get("Whether a node or the embedded runtime runs, and reaches its control store.", &[], json, object.clone());
    paths["/healthz"]["get"]["security"] = json!([]);
    for kind in ["tasks", "actors", "jobs", "nodes"] {
        let summary = format!("Ends one of the {kind}. This needs full access.");
        paths[format!("/api/v1/{kind}/{{id}}/kill")] =
            json!({ "post": operation(&summary, &id, json, object.clone()) });
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Actinic state API", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "token": [] }],
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer", "description": "From `actinic token --http read`, or `full`." } },
        },
        "paths": paths,
    })
}
