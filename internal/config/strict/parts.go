package strict

import (
	"bytes"
	"slices"
	"unicode/utf8"
)

// partSize is the minimum size in octets of each part of a file except the last.
const partSize = 1 << 20

// Parts splits a file at document boundaries, so that the parts can be parsed concurrently. It
// returns a single part if the file is short, too long, not valid UTF-8, or contains a YAML
// directive.
func (f File) Parts() []File {
	text := DecodeUnicode(f.Data)
	// A directive applies to the document after it, so a split would separate the two.
	directive := bytes.HasPrefix(text, []byte("%")) || bytes.Contains(text, []byte("\n%"))
	splittableSize := len(text) > partSize && len(text) <= MaxSize
	if !splittableSize || directive || !utf8.Valid(text) {
		return []File{f}
	}
	var parts []File
	for line := f.lineOffset; len(text) > 0; {
		end := partEnd(text)
		parts = append(parts, File{f.Name, text[:end], line})
		line += bytes.Count(text[:end], []byte("\n"))
		text = text[end:]
	}
	return parts
}

// partEnd returns the offset of the first document separator (---) after partSize octets, or the
// length of text if there is none.
func partEnd(text []byte) int {
	for i := partSize; i < len(text); {
		at := bytes.Index(text[i:], []byte("\n---"))
		if at < 0 {
			break
		}
		i += at + 1
		if behind := text[i+3:]; len(behind) == 0 || slices.Contains([]byte(" \t\r\n"), behind[0]) {
			return i
		}
	}
	return len(text)
}
