//! COPY ... TO STDOUT.

use meridian_datum::plain::check_binary_tids;
use meridian_datum::{
    Batch, CodePage, Column, DataType, Datum, EvalContext, Result, write_binary, write_text,
};
use meridian_plan::ddl::{CopyFormat, CopyHeader, CopyKind};

use super::binary;

/// Writes rows as lines.
#[derive(Debug)]
pub struct CopyOut<'a> {
    format: &'a CopyFormat,
    types: &'a [DataType],
    field: Vec<u8>,
}

impl<'a> CopyOut<'a> {
    /// A writer of rows of these types.
    pub fn new(format: &'a CopyFormat, types: &'a [DataType]) -> Self {
        CopyOut { format, types, field: Vec::new() }
    }

    /// What the stream begins with: the line of column names, where the format wants one.
    ///
    /// # Errors
    /// As [`Self::row`].
    pub fn header(&mut self, context: &EvalContext, names: &[String], out: &mut Vec<u8>) -> Result<()> {
        if self.format.kind == CopyKind::Binary {
            binary::write_header(out);
        } else if self.format.header != CopyHeader::Absent {
            let from = out.len();
            for (i, name) in names.iter().enumerate() {
                self.delimit(i, out);
                self.put(name.as_bytes(), names.len() == 1, false, out);
            }
            out.push(b'\n');
            self.recode(context, from, out)?;
        }
        Ok(())
    }

    /// What the stream ends with.
    pub fn trailer(&self, out: &mut Vec<u8>) {
        if self.format.kind == CopyKind::Binary {
            binary::write_trailer(out);
        }
    }

    /// The line of one row.
    ///
    /// # Errors
    /// 22P05 for a character that the stream's encoding has not.
    pub fn row(&mut self, context: &EvalContext, batch: &Batch, row: usize, out: &mut Vec<u8>) -> Result<()> {
        if self.format.kind == CopyKind::Binary {
            return self.tuple(context.formats.page, batch, row, out);
        }
        let from = out.len();
        self.line(context, batch, row, out);
        self.recode(context, from, out)
    }

    fn recode(&self, context: &EvalContext, from: usize, out: &mut Vec<u8>) -> Result<()> {
        if let Some(page) = self.format.page(&context.formats) {
            let line = out.split_off(from);
            out.extend_from_slice(&page.encode(&line)?);
        }
        Ok(())
    }

    fn line(&mut self, context: &EvalContext, batch: &Batch, row: usize, out: &mut Vec<u8>) {
        let alone = batch.columns().len() == 1;
        for (i, (column, ty)) in batch.columns().iter().zip(self.types).enumerate() {
            self.delimit(i, out);
            match column {
                Column::Text(v) => match v.get(row) {
                    Some(s) => self.put(s.as_bytes(), alone, self.is_forced(i), out),
                    None => out.extend_from_slice(self.format.null.as_bytes()),
                },
                _ => {
                    let value = column.get(row);
                    if matches!(value, Datum::Null) {
                        out.extend_from_slice(self.format.null.as_bytes());
                        continue;
                    }
                    let mut field = std::mem::take(&mut self.field);
                    field.clear();
                    write_text(context, &value, ty, &mut field);
                    self.put(&field, alone, self.is_forced(i), out);
                    self.field = field;
                }
            }
        }
        out.push(b'\n');
    }

    /// `FORCE_QUOTE`
    fn is_forced(&self, column: usize) -> bool {
        self.format.force_quote.get(column) == Some(&true)
    }

    /// A row of the binary format.
    fn tuple(&mut self, page: Option<&CodePage>, batch: &Batch, row: usize, out: &mut Vec<u8>) -> Result<()> {
        out.extend_from_slice(&(self.types.len() as i16).to_be_bytes());
        for (column, ty) in batch.columns().iter().zip(self.types) {
            let value = column.get(row);
            if matches!(value, Datum::Null) {
                out.extend_from_slice(&(-1i32).to_be_bytes());
                continue;
            }
            check_binary_tids(&value)?;
            self.field.clear();
            write_binary(&value, ty, &mut self.field);
            if let Some(page) = page {
                self.field = page.recode_binary(CodePage::encode, &self.field, ty)?.into_owned();
            }
            out.extend_from_slice(&(self.field.len() as i32).to_be_bytes());
            out.extend_from_slice(&self.field);
        }
        Ok(())
    }

    fn delimit(&self, column: usize, out: &mut Vec<u8>) {
        if column > 0 {
            out.push(self.format.delimiter);
        }
    }

    fn put(&self, field: &[u8], alone: bool, forced: bool, out: &mut Vec<u8>) {
        match self.format.kind {
            CopyKind::Csv => self.put_csv(field, alone, forced, out),
            _ => self.put_escaped(field, out),
        }
    }

    fn put_escaped(&self, field: &[u8], out: &mut Vec<u8>) {
        for &b in field {
            let letter = match b {
                0x08 => b'b',
                0x0c => b'f',
                b'\n' => b'n',
                b'\r' => b'r',
                b'\t' => b't',
                0x0b => b'v',
                b'\\' => b'\\',
                b if b == self.format.delimiter => b,
                b => {
                    out.push(b);
                    continue;
                }
            };
            out.extend_from_slice(&[b'\\', letter]);
        }
    }

    fn put_csv(&self, field: &[u8], alone: bool, forced: bool, out: &mut Vec<u8>) {
        let f = self.format;
        let special = |b: &u8| *b == f.delimiter || *b == f.quote || *b == b'\n' || *b == b'\r';
        let needs_quotes =
            forced || field == f.null.as_bytes() || field.iter().any(special) || (alone && field == b"\\.");
        if !needs_quotes {
            out.extend_from_slice(field);
            return;
        }
        out.push(f.quote);
        for &b in field {
            if b == f.quote || b == f.escape {
                out.push(f.escape);
            }
            out.push(b);
        }
        out.push(f.quote);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(kind: CopyKind, values: &[Datum]) -> String {
        let format = CopyFormat::of(kind);
        let types = vec![DataType::Text; values.len()];
        let mut batch = Batch::with_capacity(&types, 1);
        batch.push_row(values);
        let mut out = Vec::new();
        CopyOut::new(&format, &types).row(&EvalContext::default(), &batch, 0, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn fields_are_escaped_so_that_they_read_back() {
        let values = ["a\tb", "c\\d", "e\nf", "", "g,h", "i\"j"].map(Datum::from);
        let mut values = values.to_vec();
        values.push(Datum::Null);
        assert_eq!(line(CopyKind::Text, &values), "a\\tb\tc\\\\d\te\\nf\t\tg,h\ti\"j\t\\N\n");
        assert_eq!(line(CopyKind::Csv, &values), "a\tb,c\\d,\"e\nf\",\"\",\"g,h\",\"i\"\"j\",\n");
    }
}
