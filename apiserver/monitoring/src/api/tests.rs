//! The parts of the API that the comparison with Prometheus does not cover.

use serde_json::Value;

use super::*;

fn api() -> QueryApi {
    let store = Store::new(1 << 20);
    let text = "# HELP x The x.\n# TYPE x gauge\nx{a=\"1\"} 1\nx{a=\"\\\"<b>\\n\"} 2\n";
    store.append(&[("job", "j")].into_iter().collect(), 1000, Some(text));
    QueryApi::new(Arc::new(store))
}

async fn send(api: &QueryApi, method: &str, path: &str, form: &'static str) -> (u16, Value) {
    let request = Request::builder().method(method).uri(format!("{API_PATH}{path}"));
    let response = api.answer(request.body(Bytes::from(form)).unwrap(), 2000, Vec::new()).await;
    (response.status().as_u16(), serde_json::from_slice(response.body()).unwrap())
}

#[tokio::test]
async fn grafana_gets_its_answers() {
    let api = api();
    for (path, expected) in [
        ("query?query=1%2B1&time=1970-01-01T00:00:04Z", json!({"resultType": "scalar", "result": [4, "2"]})),
        (
            "query?query=sum(x)",
            json!({"resultType": "vector", "result": [{"metric": {}, "value": [2, "3"]}]}),
        ),
        ("labels", json!(["__name__", "a", "job"])),
        ("labels?match%5B%5D=up", json!(["__name__", "job"])),
        ("labels?start=5", json!([])),
        ("label/a/values", json!(["\"<b>\n", "1"])),
        ("label/__name__/values?limit=1", json!(["scrape_samples_dropped"])),
        ("series?match%5B%5D=up&match%5B%5D=up", json!([{"__name__": "up", "job": "j"}])),
        ("metadata", json!({"x": [{"type": "gauge", "help": "The x.", "unit": ""}]})),
        ("metadata?metric=y", json!({})),
        ("query_exemplars?query=x", json!([])),
    ] {
        let (code, answer) = send(&api, "GET", path, "").await;
        assert_eq!((code, &answer["data"]), (200, &expected), "{path}: {answer}");
    }
    let (_, answer) = send(&api, "POST", "query_range?step=1s", "query=max(x)&start=0&end=2").await;
    assert_eq!(answer["data"]["result"][0]["values"], json!([[1, "2"], [2, "2"]]), "{answer}");
}

#[tokio::test]
async fn a_bad_request_says_what_is_wrong() {
    let api = api();
    for (method, path, code, expected) in [
        ("GET", "query", 400, "\"query\" is missing"),
        ("GET", "query?query=x&time=NaN", 400, "invalid parameter \"time\""),
        ("GET", "query?query=sin(x)", 400, "the function sin is not supported"),
        ("GET", "query?query=x*on()x", 422, "found duplicate series"),
        ("GET", "query_range?query=x&start=2&end=1&step=1", 400, "the end is before the start"),
        ("GET", "query_range?query=x&start=0&end=1&step=-1", 400, "invalid parameter \"step\""),
        ("GET", "query_range?query=x&start=0&end=1e9&step=1", 400, "more than 11000 steps"),
        ("GET", "series", 400, "no match[]"),
        ("GET", "series?match%5B%5D=sum(x)", 400, "expected a selector"),
        ("GET", "rules", 404, "rules is not supported"),
        ("DELETE", "series", 405, "use GET or POST"),
    ] {
        let (found, answer) = send(&api, method, path, "").await;
        assert!(
            found == code && answer["error"].as_str().unwrap().contains(expected),
            "{path}: {found} {answer}"
        );
    }
}

#[tokio::test]
async fn an_answer_has_a_limit() {
    let (code, answer) = send(&api(), "GET", "query?query=(x*1e300)%5B100s:2ms%5D&time=101", "").await;
    assert!(code == 422 && answer["error"].as_str().unwrap().contains("larger than 16 MiB"), "{code}");
}

#[tokio::test]
async fn a_query_leaves_the_runtime_free_and_ends_with_its_client() {
    let api = api();
    // Billions of steps of work, on a runtime of one thread.
    let path =
        "query_range?query=quantile_over_time(0.5,vector(time())%5B80000s:1s%5D)&start=0&end=11000&step=1";
    tokio::select! {
        answer = send(&api, "GET", path, "") => panic!("{answer:?}"),
        () = async {
            while api.turns.available_permits() == MAX_CONCURRENT {
                tokio::task::yield_now().await;
            }
            assert_eq!(send(&api, "GET", "query?query=1", "").await.0, 200);
        } => {}
    }
    let all = api.turns.acquire_many(u32::try_from(MAX_CONCURRENT).unwrap());
    assert!(tokio::time::timeout(Duration::from_secs(60), all).await.is_ok());
}
