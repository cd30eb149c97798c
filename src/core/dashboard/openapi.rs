//! The description of the HTTP API in OpenAPI 3.1, made from the types of its answers and the columns of the rows.

use schemars::{generate::SchemaSettings, JsonSchema};
use serde::Serialize;
use serde_json::{json, Map, Value};

use crate::state::{Column, ColumnType, RowKind, RowPage, KINDS, LIMIT_MAX};

/// The answer to a request that has failed.
#[derive(Serialize, JsonSchema)]
pub(super) struct ErrorBody {
    pub(super) error: String,
}

fn schema<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().for_serialize().with(|settings| settings.inline_subschemas = true);
    settings.into_generator().subschema_for::<T>().to_value()
}

fn schema_of(column: &Column) -> Value {
    let json_type = match column.of {
        ColumnType::Text | ColumnType::Id => "string",
        ColumnType::Integer => "integer",
        ColumnType::Boolean => "boolean",
        ColumnType::List => "array",
        ColumnType::Map => "object",
    };
    json!({ "type": [json_type, "null"], "description": column.doc })
}

fn page_of(kind: &RowKind) -> Value {
    let properties: Value = kind.columns.iter().map(|column| (column.name, schema_of(column))).collect();
    let required: Value = kind.columns.iter().map(|column| column.name).collect();
    let mut page = schema::<RowPage<Value>>();
    page["properties"]["rows"]["items"] = json!({ "type": "object", "required": required, "properties": properties });
    page
}

fn parameter(place: &str, name: &str, description: &str, schema: Value) -> Value {
    json!({ "in": place, "name": name, "description": description, "schema": schema, "required": place == "path" })
}

fn operation(id: &str, summary: &str, parameters: &[Value], media: &str, answer: Value) -> Value {
    json!({
        "operationId": id,
        "summary": summary,
        "parameters": parameters,
        "responses": {
            "200": { "description": "Success.", "content": { media: { "schema": answer } } },
            "default": {
                "description": "400: invalid request. 401: no valid credential. 403: not allowed. 404: not found. 429: too many requests. 503: the cluster does not answer.",
                "content": { "application/json": { "schema": schema::<ErrorBody>() } },
            },
        },
    })
}

fn describe_submissions(paths: &mut Value) {
    let json = "application/json";
    let answer = &paths["/api/v1/submissions"]["get"]["responses"]["200"];
    let page = &answer["content"][json]["schema"];
    let row = page["properties"]["rows"]["items"].clone();
    let words = |name, description| parameter("query", name, description, schema::<Vec<String>>());
    let number = |name, description| parameter("query", name, description, schema::<u64>());
    let options = [
        words("arg", "The program, then its arguments."),
        words("env", "NAME=VALUE, for the driver and its workers."),
        words("label", "KEY=VALUE of the node for the driver."),
        number("retries", "How often it starts again after the loss of its node; 0 by default."),
    ];
    let summary = "Submits a program. The body is its working folder. This needs the token to submit.";
    let mut submit = operation("submit", summary, &options, json, row.clone());
    submit["requestBody"] = json!({ "content": { "application/x-tar": {} } });
    paths["/api/v1/submissions"]["post"] = submit;
    let id = parameter("path", "id", "The id, such as s1.", schema::<String>());
    let log_parameters =
        [id, number("from", "`end` of the previous part."), number("tail", "So many bytes before the end.")];
    let only_id = &log_parameters[..1];
    paths["/api/v1/submissions/{id}"]["get"] = operation("get_submission", "One submission.", only_id, json, row);
    let properties = json!({ "start": schema::<u64>(), "end": schema::<u64>(), "text": schema::<String>() });
    let log = json!({ "type": "object", "properties": properties });
    paths["/api/v1/submissions/{id}/log"]["get"] =
        operation("submission_log", "Up to 1 MiB of its output.", &log_parameters, json, log);
}

pub(super) fn description() -> Value {
    let json = "application/json";
    let text = schema::<String>;
    let object = schema::<Map<String, Value>>;
    let filter = "COLUMN=A|B, or with one of != < <= > >= ~ (contains). All filters must hold.";
    let list_parameters = [
        parameter("query", "filter", filter, schema::<Vec<String>>()),
        parameter("query", "sort", "A column; with a leading '-' in descending order.", text()),
        parameter(
            "query",
            "limit",
            "Rows in a page.",
            json!({ "type": "integer", "minimum": 1, "maximum": LIMIT_MAX, "default": 100 }),
        ),
        parameter("query", "cursor", "`next` of the previous page.", text()),
    ];
    let only_id = [parameter("path", "id", "An id, or its beginning.", text())];
    let mut paths = json!({});
    let mut add_get = |path: &str, name: &str, summary, parameters: &[Value], media, answer| {
        paths[path]["get"] = operation(name, summary, parameters, media, answer);
    };
    for kind in KINDS {
        let name = format!("list_{}", kind.name.replace('-', "_"));
        add_get(&format!("/api/v1/{}", kind.name), &name, kind.doc, &list_parameters, json, page_of(kind));
    }
    let explain = "What a task, object, actor or placement group waits for.";
    add_get("/api/v1/explain/{id}", "explain", explain, &only_id, json, schema::<Vec<String>>());
    let only_filter = &list_parameters[..1];
    add_get("/api/v1/timeline", "timeline", "Task events as a Chrome trace.", only_filter, json, object());
    let kinds = "The kinds of rows, with their columns.";
    add_get("/api/v1/kinds", "list_kinds", kinds, &[], json, schema::<Vec<RowKind>>());
    add_get("/api/v1/live", "live", "An overview, about every second.", &[], "text/event-stream", text());
    add_get("/metrics", "metrics", "Metrics for Prometheus.", &[], "text/plain", text());
    let health = "Whether a node or the embedded runtime runs, and reaches its control store.";
    add_get("/healthz", "health", health, &[], json, object());
    paths["/healthz"]["get"]["security"] = json!([]);
    for kind in ["tasks", "actors", "jobs", "submissions", "nodes"] {
        let summary = format!("Ends one of the {kind}. This needs full access.");
        let name = format!("kill_{}", kind.trim_end_matches('s'));
        paths[format!("/api/v1/{kind}/{{id}}/kill")]["post"] = operation(&name, &summary, &only_id, json, object());
    }
    let drain = "Begins the drain of a node. This needs full access.";
    paths["/api/v1/nodes/{id}/drain"]["post"] = operation("drain_node", drain, &only_id, json, object());
    describe_submissions(&mut paths);
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Actinic state API", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "token": [] }],
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer", "description": "From `actinic token --http read`, `full` or `submit`." } },
        },
        "paths": paths,
    })
}
