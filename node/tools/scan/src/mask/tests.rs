use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;

const KEY: &str = "sk-7Kq2x9Lm?>~Zr8w1Nv";
const PEM: &str = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIDq7Lw9xTz\n3bVn8KpRs2YhGd5Jm6Ue\n-----END PRIVATE KEY-----\n";

fn filter(variables: &[(&str, &str)]) -> Filter {
    let variables =
        Vec::from_iter(variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
    Filter::new(Arc::new(Patterns::new(&variables)))
}

fn masked_in_writes(variables: &[(&str, &str)], text: &str, size: usize) -> String {
    let mut filter = filter(variables);
    let mut output: Vec<_> = text.as_bytes().chunks(size).flat_map(|chunk| filter.push(chunk)).collect();
    output.extend(filter.finish());
    String::from_utf8(output).unwrap()
}

/// Masks `text`, and checks that the result does not depend on how the text is split into writes.
fn masked(variables: &[(&str, &str)], text: &str) -> String {
    let [whole, split @ ..] = [text.len(), 1, 2, 7].map(|size| masked_in_writes(variables, text, size));
    assert!(split.iter().all(|output| *output == whole), "{whole:?}, but {split:?}");
    whole
}

fn parts(name: &str, value: &str) -> Vec<String> {
    hidden_parts(name, value).iter().map(|part| part.to_string()).collect()
}

#[test]
fn values_and_their_secret_parts_are_masked() {
    let long = "0123456789abcdeX".repeat(100);
    let variables = [
        ("KEY", KEY),
        ("PEM", PEM),
        ("URL", "postgres://app:sunshine@db/shop"),
        ("DB_PASSWORD", "hunter2"),
        ("LONG", long.as_str()),
    ];
    for (text, expected) in [
        (format!("a {KEY} sk-{KEY} sk-7K"), "a *** sk-*** sk-7K"),
        (format!("{PEM}b"), "***\n***\n***\n***\nb"),
        (
            "a | MC4CAQAwBQYDK2VwBCIEIDq7Lw9xTz\r\na | 3bVn8KpRs2YhGd5Jm6Ue\n".to_owned(),
            "a | ***\r\na | ***\n",
        ),
        ("postgres://app:sunshine@db/shop, sunshine, postgres".to_owned(), "***, ***, postgres"),
        (r"hunter2 hunter C:\3bVn8KpRs2YhGd5Jm6Ue".to_owned(), r"*** hunter C:\***"),
        ("\x1b[1msk-7K\x1b[31mq2x9Lm?>~Zr8w1Nv\x1b[0m".to_owned(), "\x1b[1m***\x1b[0m"),
        (format!("<{long}>"), "<***>"),
    ] {
        assert_eq!(masked(&variables, &text), expected);
    }
}

#[test]
fn long_fragments_are_masked_and_single_words_stay() {
    let variables =
        [("KEY", KEY), ("PASSWORD", "my-production-password-for-shop"), ("PW", "пароль-для-базы")];
    for (text, expected) in [
        ("'sk-7Kq2x9L...>~Zr8w1Nv'", "'***...***'"),
        ("q2x9Lm?> q2x9Lm?", "*** q2x9Lm?"),
        ("no password in production", "no password in production"),
        ("'my-productio...word-for-shop'", "'***...***'"),
        ("<пароль-для-бе>", "<***>"),
    ] {
        assert_eq!(masked_in_writes(&variables, text, text.len()), expected);
    }
    assert_eq!(masked_in_writes(&variables, "2x9Lm?>~Zr8w1Nv", 1), "2x9Lm?>***");
}

#[test]
fn every_escaping_is_masked() {
    for text in [
        "Zk+d%2F%3C%C3%BC~%24%27%5Cn%F0%9F%98%80pw",
        "Zk%20d/%3c%c3%bc%7e%24%27%5cn%f0%9f%98%80pw",
        "Zk%2520d%252F%253C%25C3%25BC~%2524%2527%255Cn%25F0%259F%2598%2580pw",
        r"Zk d\/\u003C\u00fc~$\u0027\\n\ud83d\ude00pw",
        r"Zk d/<\\u00fc~$'\\\\n\\ud83d\\ude00pw",
        r"Zk d/<\xfc~$\'\\n\U0001f600pw",
        r"Zk d/<\xc3\xbc~$\'\\n\xf0\x9f\x98\x80pw",
        r"Zk\ d/\<\303\274\~\$\'\\n\u{1f600}pw",
        r"Zk d/<ü~$$'\''\n😀pw",
        r"Zk d&#x2F;&amp;lt;&#252;~$&apos;\n&#128512;pw",
    ] {
        assert_eq!(masked(&[("PASSWORD", r"Zk d/<ü~$'\n😀pw")], text), "***", "{text}");
    }
}

#[test]
fn base64_is_masked_at_every_position_and_over_lines() {
    let long = String::from_iter((0..2_000_u32).map(|number| format!("{:x}", number * number)));
    for secret in [KEY, long.as_str()] {
        assert_eq!(masked_in_writes(&[("KEY", secret)], &STANDARD.encode(secret), 4_096), "***");
    }

    for before in 0..120 {
        let encoded = STANDARD.encode(format!("{}{KEY}......", ".".repeat(before)));
        let lines: Vec<_> = encoded.as_bytes().chunks(76).map(|line| str::from_utf8(line).unwrap()).collect();
        let url_safe = encoded.replace('+', "-").replace('/', "_");
        for text in [url_safe, lines.join("\n"), lines.join("\r\n    ")] {
            for size in [1, 7, text.len()] {
                let left = masked_in_writes(&[("KEY", KEY)], &text, size).replace(['*', ' ', '\r', '\n'], "");
                assert!(encoded.len() - left.len() >= KEY.len() * 8 / 6 - 1, "{left}");
            }
        }
    }
}

#[test]
fn a_secret_is_masked_across_blocks() {
    for before in BLOCK_BYTES - 30..BLOCK_BYTES {
        let dots = ".".repeat(before);
        let text = format!("{dots}{}{dots}", &KEY[3..]);
        assert_eq!(masked_in_writes(&[("KEY", KEY)], &text, text.len()).trim_matches('.'), "***");
    }
}

#[test]
fn harmless_values_stay() {
    for (name, value) in [
        ("API_KEY", "test"),
        ("DB_PASSWORD", "postgres"),
        ("NODE_ENV", "production"),
        ("AWS_REGION", "eu-central-1"),
        ("BIND", "127.0.0.1:8080"),
        ("EMPTY", ""),
        ("APP_URL", "http://localhost:3000"),
        ("TOKEN_URL", "https://login.example.com/oauth2/v1/token?lang=en"),
        ("IMAGE", "ghcr.io/acme/shop-api:1.2.3"),
        ("SMTP_SERVER", "smtp.eu.mailgun.org:587"),
        ("MAIL_FROM", "orders@shop.example.com"),
        ("S3_BUCKET", "acme-shop-uploads-prod"),
        ("FEATURES", "{\n  \"darkMode\": true,\n  \"regions\": [\n    \"eu\"\n  ]\n}"),
    ] {
        assert_eq!(parts(name, value), Vec::<String>::new(), "{name}");
    }
}

#[test]
fn the_secret_parts_of_a_value_are_single_lines() {
    let file = "{\n \"type\": \"service_account\",\n \"pin\": \"sunshine\",\n \"pem\": \"-----BEGIN A-----\\n3bVn8KpRs2\\n\"\n}";
    for (name, value, expected) in [
        ("GCP_KEY", file, &["3bVn8KpRs2", "sunshine"][..]),
        ("URL", "postgres://postgres:postgres@db/shop", &["postgres:postgres@"]),
        ("URL", "redis://:p%40ss-w0rd@cache:6379/0", &["p%40ss-w0rd", "p@ss-w0rd"]),
        ("URL", "https://api.example.com/v1?mode=fast&sig=a/9Lm3Zr8+w", &["a/9Lm3Zr8+w"]),
        ("PING", "https://ping.example/eb095278-f28d-448d-87fb", &["eb095278-f28d-448d-87fb"]),
        ("WEBHOOK", "https://ntfy.example/my-own-topic", &["my-own-topic"]),
        ("DSN", "https://7b75c171a6aa@errors.example/1", &["7b75c171a6aa"]),
        ("DSN", "app:sunshine@db/shop", &["app:sunshine@db/shop"]),
        ("CONFIG", "host: db.example.com\npassword: hunter2\n", &["hunter2"]),
        ("WORDS", "correct horse battery staple", &["correct horse battery staple"]),
        ("OTHER", "correct-horse-battery-staple", &["correct-horse-battery-staple"]),
    ] {
        assert_eq!(parts(name, value), expected, "{value}");
    }
}

#[test]
fn only_what_may_begin_a_secret_is_held_back() {
    let mut filter = filter(&[("KEY", KEY)]);
    assert_eq!(filter.push(b"ready: sk-7K"), b"ready: ");
    assert_eq!(filter.push(b"\n\xff\0 Name: "), b"sk-7K\n\xff\0 Name: ");
    assert_eq!(filter.push(b"100%"), b"100%");
}

/// The decoders index into the output, so no mix of their signs may make them panic or lose a byte.
#[test]
fn output_without_secrets_is_unchanged() {
    let signs = [
        "\\", "%", "&", "#", "x", "u", "{", "}", ";", "0", "d8", "dc", "5c", "'", "\x1b[", "m", "\n", "ü",
        "amp;",
    ];
    let mut state = 1_usize;
    let text = String::from_iter((0..100_000).map(|_| {
        state = state.wrapping_mul(1_103_515_245).wrapping_add(12_345);
        signs[(state >> 16) % signs.len()]
    }));
    for size in [13, text.len()] {
        assert!(masked_in_writes(&[("KEY", KEY)], &text, size).bytes().eq(text.bytes()));
    }
}
