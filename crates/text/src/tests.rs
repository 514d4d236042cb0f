//! The values are PostgreSQL 15's.

use super::*;

fn english() -> &'static Config {
    Config::named("english").unwrap()
}

fn simple() -> &'static Config {
    Config::named("simple").unwrap()
}

fn document(config: &'static Config, text: &str) -> Document<'static> {
    let mut collector = Collector::new(config);
    collector.add(text);
    collector.finish().unwrap()
}

/// Numbers that look random and are the same in each run.
struct Random(u64);

impl Random {
    fn below(&mut self, n: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % n
    }

    fn document(&mut self, words: usize) -> Vec<usize> {
        (0..words).map(|_| self.below(4)).collect()
    }

    fn query(&mut self, depth: usize) -> String {
        let choice = if depth == 0 { 0 } else { self.below(6) };
        let mut part = || self.query(depth - 1);
        match choice {
            1 => format!("({} & {})", part(), part()),
            2 => format!("({} | {})", part(), part()),
            3 => format!("!({})", part()),
            4 => format!("({} <-> {})", part(), part()),
            5 => format!("({} <2> {})", part(), part()),
            _ => ["a", "b", "c", "d"][self.below(4)].to_owned(),
        }
    }
}

#[test]
fn texts_become_documents() {
    for (text, expected) in [
        ("A fat cat sat on a mat and ate a fat rat", "'ate':9 'cat':3 'fat':2,11 'mat':7 'rat':12 'sat':4"),
        ("", ""),
        ("the", ""),
        ("full-text search", "'full':2 'full-text':1 'search':4 'text':3"),
        ("write to me@example.com", "'me@example.com':3 'write':1"),
    ] {
        assert_eq!(document(english(), text).to_string(), expected, "{text}");
    }
    assert_eq!(document(simple(), "The CATS").to_string(), "'cats':2 'the':1");
}

#[test]
fn a_text_is_read_by_its_longest_tokens() {
    let read = |text: &str| -> Vec<String> {
        let show = |t: Token<'_>| {
            let (_, name, _) = Kind::ALL.iter().find(|(kind, ..)| *kind == t.kind).unwrap();
            format!("{name}={}", t.text)
        };
        tokens(text).filter(|t| t.kind != Kind::Blank).map(show).collect()
    };
    for (text, expected) in [
        (
            "http://example.com/a/b?c=d now",
            "protocol=http:// url=example.com/a/b?c=d host=example.com url_path=/a/b?c=d asciiword=now",
        ),
        ("1 -2 3.5 -4.5 6e7 1.2.3", "uint=1 int=-2 float=3.5 float=-4.5 sfloat=6e7 version=1.2.3"),
        (
            "pre-war élan-vital",
            "asciihword=pre-war hword_asciipart=pre hword_asciipart=war hword=élan-vital hword_part=élan hword_asciipart=vital",
        ),
        ("a<br/>b <!-- no --> &amp;", "asciiword=a tag=<br/> asciiword=b tag=<!-- no --> entity=&amp;"),
        ("/usr/lib/x.so ~/.profile", "file=/usr/lib/x.so file=/.profile"),
        ("abc123 été", "numword=abc123 word=été"),
        ("example.com:80 mail.a@example.com", "host=example.com:80 email=mail.a@example.com"),
        ("<script>var x</script> y", "tag=<script> tag=</script> asciiword=y"),
    ] {
        assert_eq!(read(text).join(" "), expected, "{text}");
    }
}

#[test]
fn all_of_a_text_is_in_its_tokens() {
    const PIECES: [&str; 24] = [
        "a", "b1", "12", ".", "-", "_", "@", "/", ":", "//", "~", "<", ">", "&", ";", "é", "\u{301}", " ",
        "+", "e", "!--", "?", "x=", "\"",
    ];
    let mut random = Random(1);
    for _ in 0..3000 {
        let count = random.below(14);
        let text: String = (0..count).map(|_| PIECES[random.below(PIECES.len())]).collect();
        // Parts of compound words and URLs come again.
        let mut end = 0;
        for token in tokens(&text) {
            let start = token.text.as_ptr() as usize - text.as_ptr() as usize;
            assert!(start <= end, "{text:?} is skipped at {end}");
            end = end.max(start + token.text.len());
        }
        assert_eq!(end, text.len(), "{text:?}");
    }
}

#[test]
fn long_texts_without_words_take_linear_time() {
    for part in ["a_", "a.", "~/", "a-", "a@", "<a ", "./"] {
        let text = part.repeat(20_000);
        assert!(tokens(&text).count() > 0);
    }
}

#[test]
fn queries_are_written_with_the_parentheses_they_need() {
    for (text, expected) in [
        ("a&b|c", "'a' & 'b' | 'c'"),
        ("a&(b|c)", "'a' & ( 'b' | 'c' )"),
        ("!(a&b)", "!( 'a' & 'b' )"),
        ("!!a", "!!'a'"),
        ("a<->b<->c", "'a' <-> 'b' <-> 'c'"),
        ("a<->(b<2>c)", "'a' <-> ( 'b' <2> 'c' )"),
        ("(a|b)<->!c", "( 'a' | 'b' ) <-> !'c'"),
        ("a:*bA | 'it''s':d", "'a':*AB | 'it''s':D"),
        ("", ""),
    ] {
        assert_eq!(Query::read(text).unwrap().to_string(), expected, "{text}");
    }
    for text in ["a b", "a &", "(a", "a)", "&a", "a <b> c", "a <- b", "''", ":a", "a | | b"] {
        assert!(Query::read(text).is_err(), "{text}");
    }
}

#[test]
fn words_of_queries_become_lexemes() {
    for (text, expected) in [
        ("The & Fat & Rats", "'fat' & 'rat'"),
        ("fat <-> the <-> rats", "'fat' <2> 'rat'"),
        ("the", ""),
        ("!the | cats:*", "'cat':*"),
        ("full-text", "'full-text' <-> 'full' <-> 'text'"),
    ] {
        assert_eq!(query(english(), text).unwrap().to_string(), expected, "{text}");
    }
    for (text, expected) in [
        ("fat rats or cats -dogs", "'fat' & 'rat' | 'cat' & !'dog'"),
        ("\"fat rats\" orange", "'fat' <-> 'rat' & 'orang'"),
        ("\"supernovae stars\" -crab", "'supernova' <-> 'star' & !'crab'"),
        ("or", ""),
        ("a & | ) \" dogs", "'dog'"),
    ] {
        assert_eq!(web_query(english(), text).unwrap().to_string(), expected, "{text}");
    }
    let plain = |joined| plain_query(english(), "The Fat and Rats", joined).unwrap().to_string();
    assert_eq!(plain(Joined::All), "'fat' & 'rat'");
    assert_eq!(plain(Joined::Phrase), "'fat' <2> 'rat'");
}

/// A second way to decide whether a query matches: by trying each place.
fn matches_at(words: &[usize], text: &str) -> bool {
    let query = Query::read(text).unwrap();
    let look = |_: usize, word: &Word, _: bool| {
        let wanted = usize::from(word.text.as_bytes()[0] - b'a');
        let is_at = |(i, w): (usize, &usize)| (*w == wanted).then_some(i as u16 + 1);
        let places: Vec<u16> = words.iter().enumerate().filter_map(is_at).collect();
        Found { is_there: if places.is_empty() { Ternary::No } else { Ternary::Yes }, places }
    };
    query.evaluate(false, look) == Ternary::Yes
}

#[test]
fn documents_and_queries_are_stored_whole() {
    let mut random = Random(2);
    for _ in 0..1000 {
        let words = random.document(6);
        let text: Vec<&str> = words.iter().map(|w| ["a", "b", "c", "d"][*w]).collect();
        let made = document(simple(), &text.join(" "));
        let bytes = made.encode();
        let stored = Document::decode(&bytes).unwrap();
        assert_eq!(stored, made);
        assert_eq!(Document::read(&made.to_string()).unwrap(), made);

        let text = random.query(3);
        let query = Query::read(&text).unwrap();
        let (ordered, hidden) = query.encode();
        assert_eq!(Query::decode(&ordered, &hidden).unwrap(), query, "{text}");
        let again = Query::read(&query.to_string()).unwrap();
        assert_eq!(again.matches(&stored), query.matches(&stored), "{text} {stored}");
        assert_eq!(query.matches(&stored), matches_at(&words, &text), "{text} {stored}");
    }
}

#[test]
fn phrases_depend_on_places() {
    let matches = |text: &str, wanted: &str| Query::read(wanted).unwrap().matches(&document(simple(), text));
    for (text, query, expected) in [
        ("q x q y", "q <-> (x & y)", false),
        ("q y z", "q <-> (x | y <-> z)", true),
        ("x y q", "(!x | y <-> z) <-> q", true),
        ("x q", "(!x | y <-> z) <-> q", false),
        ("x y q y", "!x <-> y", true),
        ("x y q y", "!(x <-> y)", false),
        ("", "!foo", true),
        ("1 2 11 3", "1:* <-> 3", true),
    ] {
        assert_eq!(matches(text, query), expected, "{text} @@ {query}");
    }
    let bare = document(simple(), "x y").stripped();
    assert!(!Query::read("x <-> y").unwrap().matches(&bare), "phrases need positions");
    assert!(Query::read("x:A & y").unwrap().matches(&bare), "weights do not");
}

#[test]
fn ranks_are_those_of_postgresql() {
    let document = Document::read("a:1 s:2C d g").unwrap();
    let weights = Weights::default();
    let ranks = |text: &str| {
        let query = Query::read(text).unwrap();
        [rank(&document, &query, &weights, 0), rank_by_cover(&document, &query, &weights, 0)]
    };
    assert_eq!(ranks("a | s"), [0.091_189_064, 0.3]);
    assert_eq!(ranks("a & s"), [0.140_153_12, 0.133_333_34]);
}

#[test]
fn headlines_mark_words() {
    let read = |options: &str| {
        HeadlineOptions::read(options, crate::Edition::Current, crate::HeadlineRules::Of15, &|n| {
            n.parse().ok()
        })
    };
    let shown = |options: &str, text: &str, wanted: &str| {
        let query = query(english(), wanted).unwrap();
        headline(english(), text, &query, &read(options).unwrap())
    };
    assert_eq!(shown("", "A cat sat on the mat", "cats & mat"), "A <b>cat</b> sat on the <b>mat</b>");
    assert_eq!(shown("StartSel=[, StopSel=]", "cats!", "cat"), "[cats]!");
    assert!(read("MaxWords=3").is_err());
    assert!(read("Colour=red").is_err());
}

#[test]
fn unfinished_addresses_and_comments_are_read_once() {
    let addresses = "a1@".repeat(200_000);
    assert_eq!(tokens(&addresses).filter(|token| token.kind == Kind::NumWord).count(), 200_000);
    let comments = "<!--".repeat(200_000);
    assert!(tokens(&comments).all(|token| token.kind == Kind::Blank));
}
