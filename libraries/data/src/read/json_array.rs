//! A reader that rewrites one JSON array as JSON lines, with one item on each line.

use std::io::{self, Read};

pub(super) struct ArrayLines<R> {
    inner: R,
    /// The number of open brackets and braces.
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl<R> ArrayLines<R> {
    pub(super) fn new(inner: R) -> Self {
        Self { inner, depth: 0, is_in_string: false, is_escaped: false }
    }

    /// Tracks the strings and brackets, and returns the byte that stands for `byte` in the lines.
    fn replace(&mut self, byte: u8) -> u8 {
        if self.is_in_string {
            if self.is_escaped {
                self.is_escaped = false;
            } else if byte == b'\\' {
                self.is_escaped = true;
            } else if byte == b'"' {
                self.is_in_string = false;
            }
            return byte;
        }
        let depth_before = self.depth;
        match byte {
            b'"' => self.is_in_string = true,
            b'[' | b'{' => self.depth += 1,
            b']' | b'}' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        match byte {
            b',' | b']' if depth_before == 1 => b'\n',
            b'[' if depth_before == 0 => b' ',
            b'\n' | b'\r' => b' ',
            _ => byte,
        }
    }
}

impl<R: Read> Read for ArrayLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        if count == 0 && !buffer.is_empty() && self.depth > 0 {
            return Err(io::Error::other("its array of JSON has no end; is the file cut off?"));
        }
        for byte in &mut buffer[..count] {
            *byte = self.replace(*byte);
        }
        Ok(count)
    }
}
