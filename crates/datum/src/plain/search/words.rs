//! The functions and operators that turn words into lexemes. They exist for the earlier and the current [`Edition`].

use meridian_text::{Edition, Joined};

use super::defined::{Dictionary, config, in_version, own_config};
use super::documents::{leaves, lexemes, of_json, of_text, text, text_matches};
use super::queries::{headline, json_headline, made};
use super::{CONFIG, DICTIONARY, Q, V, query, query_value, raw_query, sql_error};
use crate::func::Ty::{Bool, Json, Jsonb, Text, TextArray};
use crate::func::{FunctionDef, Leaves, def};

/// The functions, and then the operators.
pub(in crate::plain) type Tables = [&'static [FunctionDef]; 2];

macro_rules! tables {
    ($edition:expr) => {{
        const EDITION: Edition = $edition;
        const FUNCTIONS: &[FunctionDef] = &[
            def("to_tsvector", &[CONFIG, Text], V, |ctx, a| {
                of_text(&config(ctx, &a[0], EDITION)?, text(&a[1]))
            }),
            def("to_tsvector", &[Text], V, |ctx, a| of_text(&own_config(ctx, EDITION)?, text(&a[0])))
                .stable(),
            def("to_tsvector", &[CONFIG, Json], V, |ctx, a| {
                of_json(&config(ctx, &a[0], EDITION)?, &a[1], Leaves::STRINGS)
            }),
            def("to_tsvector", &[Json], V, |ctx, a| {
                of_json(&own_config(ctx, EDITION)?, &a[0], Leaves::STRINGS)
            })
            .stable(),
            def("to_tsvector", &[CONFIG, Jsonb], V, |ctx, a| {
                of_json(&config(ctx, &a[0], EDITION)?, &a[1], Leaves::STRINGS)
            }),
            def("to_tsvector", &[Jsonb], V, |ctx, a| {
                of_json(&own_config(ctx, EDITION)?, &a[0], Leaves::STRINGS)
            })
            .stable(),
            def("json_to_tsvector", &[CONFIG, Json, Jsonb], V, |ctx, a| {
                of_json(&config(ctx, &a[0], EDITION)?, &a[1], leaves(&a[2])?)
            }),
            def("json_to_tsvector", &[Json, Jsonb], V, |ctx, a| {
                of_json(&own_config(ctx, EDITION)?, &a[0], leaves(&a[1])?)
            })
            .stable(),
            def("jsonb_to_tsvector", &[CONFIG, Jsonb, Jsonb], V, |ctx, a| {
                of_json(&config(ctx, &a[0], EDITION)?, &a[1], leaves(&a[2])?)
            }),
            def("jsonb_to_tsvector", &[Jsonb, Jsonb], V, |ctx, a| {
                of_json(&own_config(ctx, EDITION)?, &a[0], leaves(&a[1])?)
            })
            .stable(),
            def("ts_lexize", &[DICTIONARY, Text], TextArray, |ctx, a| {
                Ok(lexemes(Dictionary::given(&a[0])?.lexize(text(&a[1]), in_version(ctx, EDITION))))
            }),
            def("to_tsquery", &[CONFIG, Text], Q, |ctx, a| {
                made(meridian_text::query(&config(ctx, &a[0], EDITION)?, text(&a[1])))
            }),
            def("to_tsquery", &[Text], Q, |ctx, a| {
                made(meridian_text::query(&own_config(ctx, EDITION)?, text(&a[0])))
            })
            .stable(),
            def("plainto_tsquery", &[CONFIG, Text], Q, |ctx, a| {
                made(meridian_text::plain_query(&config(ctx, &a[0], EDITION)?, text(&a[1]), Joined::All))
            }),
            def("plainto_tsquery", &[Text], Q, |ctx, a| {
                made(meridian_text::plain_query(&own_config(ctx, EDITION)?, text(&a[0]), Joined::All))
            })
            .stable(),
            def("phraseto_tsquery", &[CONFIG, Text], Q, |ctx, a| {
                made(meridian_text::plain_query(&config(ctx, &a[0], EDITION)?, text(&a[1]), Joined::Phrase))
            }),
            def("phraseto_tsquery", &[Text], Q, |ctx, a| {
                made(meridian_text::plain_query(&own_config(ctx, EDITION)?, text(&a[0]), Joined::Phrase))
            })
            .stable(),
            def("websearch_to_tsquery", &[CONFIG, Text], Q, |ctx, a| {
                made(meridian_text::web_query(&config(ctx, &a[0], EDITION)?, text(&a[1])))
            }),
            def("websearch_to_tsquery", &[Text], Q, |ctx, a| {
                made(meridian_text::web_query(&own_config(ctx, EDITION)?, text(&a[0])))
            })
            .stable(),
            def("meridian_search_query", &[CONFIG, Text], Q, |ctx, a| {
                Ok(query_value(&raw_query::read(&config(ctx, &a[0], EDITION)?, text(&a[1]))?))
            }),
            def("ts_headline", &[CONFIG, Text, Q], Text, |ctx, a| {
                headline(ctx, &config(ctx, &a[0], EDITION)?, &a[1..])
            }),
            def("ts_headline", &[CONFIG, Text, Q, Text], Text, |ctx, a| {
                headline(ctx, &config(ctx, &a[0], EDITION)?, &a[1..])
            }),
            def("ts_headline", &[Text, Q], Text, |ctx, a| headline(ctx, &own_config(ctx, EDITION)?, a))
                .stable(),
            def("ts_headline", &[Text, Q, Text], Text, |ctx, a| headline(ctx, &own_config(ctx, EDITION)?, a))
                .stable(),
            def("ts_headline", &[CONFIG, Jsonb, Q], Jsonb, |ctx, a| {
                json_headline(ctx, &config(ctx, &a[0], EDITION)?, &a[1..])
            }),
            def("ts_headline", &[CONFIG, Jsonb, Q, Text], Jsonb, |ctx, a| {
                json_headline(ctx, &config(ctx, &a[0], EDITION)?, &a[1..])
            }),
            def("ts_headline", &[Jsonb, Q], Jsonb, |ctx, a| {
                json_headline(ctx, &own_config(ctx, EDITION)?, a)
            })
            .stable(),
            def("ts_headline", &[Jsonb, Q, Text], Jsonb, |ctx, a| {
                json_headline(ctx, &own_config(ctx, EDITION)?, a)
            })
            .stable(),
            def("ts_headline", &[CONFIG, Json, Q], Json, |ctx, a| {
                json_headline(ctx, &config(ctx, &a[0], EDITION)?, &a[1..])
            }),
            def("ts_headline", &[CONFIG, Json, Q, Text], Json, |ctx, a| {
                json_headline(ctx, &config(ctx, &a[0], EDITION)?, &a[1..])
            }),
            def("ts_headline", &[Json, Q], Json, |ctx, a| json_headline(ctx, &own_config(ctx, EDITION)?, a))
                .stable(),
            def("ts_headline", &[Json, Q, Text], Json, |ctx, a| {
                json_headline(ctx, &own_config(ctx, EDITION)?, a)
            })
            .stable(),
        ];
        const OPERATORS: &[FunctionDef] = &[
            def("@@", &[Text, Q], Bool, |ctx, a| {
                text_matches(&own_config(ctx, EDITION)?, text(&a[0]), &query(&a[1]))
            })
            .stable(),
            def("@@", &[Text, Text], Bool, |ctx, a| {
                let config = own_config(ctx, EDITION)?;
                let query =
                    meridian_text::plain_query(&config, text(&a[1]), Joined::All).map_err(sql_error)?;
                text_matches(&config, text(&a[0]), &query)
            })
            .stable(),
        ];
        [FUNCTIONS, OPERATORS]
    }};
}

pub(in crate::plain) const CURRENT: Tables = tables!(Edition::Current);
pub(in crate::plain) const EARLIER: Tables = tables!(Edition::Earlier);
