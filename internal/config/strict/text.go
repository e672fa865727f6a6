package strict

import (
	"bytes"
	"crypto/tls"
	"io"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewTextReader returns a reader that removes a byte-order mark from r, and converts the rest from
// UTF-16 to UTF-8 if the mark says so. Other input passes unchanged, whether or not it is valid
// UTF-8. Every file that a user has written or saved is read through this function.
func NewTextReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// DecodeUnicode is like NewTextReader, for a whole file. The file may be a concatenation of UTF-8
// files, each with its own mark.
func DecodeUnicode(data []byte) []byte {
	text := bytes.NewBuffer(make([]byte, 0, len(data)+bytes.MinRead))
	_, _ = text.ReadFrom(NewTextReader(bytes.NewReader(data))) // Neither reader can fail.
	return bytes.ReplaceAll(text.Bytes(), []byte("\n\ufeff"), []byte("\n"))
}

// ParseSecret returns the content of a file that holds a secret, without the trailing line breaks
// that editors add.
func ParseSecret(data []byte) string {
	return strings.TrimRight(string(DecodeUnicode(data)), "\r\n")
}

// LoadKeyPair is like tls.LoadX509KeyPair, but reads the files with DecodeUnicode.
func LoadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := os.ReadFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := os.ReadFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(DecodeUnicode(cert), DecodeUnicode(key))
}
