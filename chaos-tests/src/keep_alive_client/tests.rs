use std::cell::Cell;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread;

use super::*;

/// What the server does with a request on its first connection.
#[derive(Clone, Copy)]
enum Step {
    Respond,
    Close,
}

/// A client of a server that follows `steps` on its first connection, and responds on its second.
fn client(steps: Vec<Step>) -> KeepAliveClient {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for (steps, stream) in [steps, vec![Step::Respond]].into_iter().zip(listener.incoming()) {
            let mut stream = stream.unwrap();
            for step in steps {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                match step {
                    Step::Respond => stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap(),
                    Step::Close => break,
                }
            }
        }
    });
    KeepAliveClient::new(vec![Target { name: "n1".to_owned(), address, authorization: None }], 0)
}

/// Sends a request. The client stalls once, between choosing the connection and writing to it.
async fn get(client: &mut KeepAliveClient, stall: Duration) -> Result<Reply, Unknown> {
    let stall = Cell::new(stall);
    let make = |request: hyper::http::request::Builder| {
        thread::sleep(stall.take());
        request.body(Body::from(""))
    };
    client.send(Method::GET, "/", make).await
}

#[tokio::test]
async fn a_request_that_is_written_too_late_is_retried() {
    for earlier in 0..2 {
        let mut steps = vec![Step::Respond; earlier];
        steps.push(Step::Close);
        let mut client = client(steps);
        for _ in 0..earlier {
            get(&mut client, Duration::ZERO).await.unwrap();
        }
        assert_eq!(get(&mut client, IDLE).await.unwrap().response.status, 204);
        assert_eq!(client.crossed, 1);
    }
}

#[tokio::test]
async fn a_prompt_request_without_a_response_is_an_error() {
    // An attempt in which the machine stalls proves nothing.
    for _ in 0..20 {
        let (mut client, began) = (client(vec![Step::Close]), Instant::now());
        let result = get(&mut client, Duration::ZERO).await;
        if began.elapsed() < IDLE {
            let error = result.unwrap_err();
            assert!(error.cause.contains("connection closed"), "{error}");
            return;
        }
    }
    panic!("no attempt took less than {IDLE:?}");
}
