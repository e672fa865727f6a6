package strict

import (
	"bytes"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// DecodeTextLeniently is like DecodeUnicode, for files that third-party programs wrote. It decodes bytes that are not
// valid UTF-8 as Windows-1252, and reports whether there were any. It keeps valid UTF-8 sequences,
// because some files mix both encodings.
func DecodeTextLeniently(data []byte) (text []byte, assumed bool) {
	data = removeInnerBOMs(DecodeUnicode(data))
	if utf8.Valid(data) {
		return data, false
	}
	out := make([]byte, 0, len(data)+len(data)/8)
	for len(data) > 0 {
		c, size := utf8.DecodeRune(data)
		if c == utf8.RuneError && size == 1 {
			c = charmap.Windows1252.DecodeByte(data[0])
		}
		out, data = utf8.AppendRune(out, c), data[size:]
	}
	return out, true
}

// removeInnerBOMs removes byte-order marks that follow a line break, which occur in concatenated
// files.
func removeInnerBOMs(text []byte) []byte {
	if !bytes.Contains(text, []byte("\ufeff")) {
		return text
	}
	return bytes.ReplaceAll(text, []byte("\n\ufeff"), []byte("\n"))
}
