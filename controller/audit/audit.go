// Package audit writes the audit chain to files, in one directory on each node, and verifies such
// files. It defines the line format, rotates the files, counts refused calls, and detects truncated
// or modified files. Package policy builds the chain itself, identically on every node. A Writer
// copies its records from the policy.State to the files through an Encoder, along with the counts
// from Refusals, and Verify checks files and returns a Report.
//
// A file consists of JSON lines. Each line holds its line number ("n") and ends with the field
// "line": the SHA-256 of the previous line's "line" field followed by this line up to that field.
// Changing, removing, adding or moving a line therefore breaks the hashes. Each record also holds
// its hash in the cluster's chain, which the other nodes know. A file that was rewritten from some
// line on is consistent in itself, but does not match the cluster.
//
// The callers are internal/node, which runs a Writer, and `tidegate audit`, which verifies files
// and writes exports.
package audit

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// The kinds of line.
const (
	kindBegin    = "begin"    // first line of a file
	kindRecord   = "record"   // record of the audit chain
	kindGap      = "gap"      // records missing from this file
	kindRefusals = "refusals" // count of refused calls in one minute
)

// maxLineBytes is the maximum length of a line. It suffices because the reason text of a record has
// at most 1,000 characters and names are short.
const maxLineBytes = 64 << 10

// Digest is a SHA-256 hash. In a file, it is written in hexadecimal.
type Digest [32]byte

// MarshalText implements encoding.TextMarshaler.
func (d Digest) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, d[:]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Digest) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(d)) {
		return fmt.Errorf("cannot read digest of %d digits, want %d", len(text), hex.EncodedLen(len(d)))
	}
	_, err := hex.Decode(d[:], text)
	return err
}

// String returns the digest in hexadecimal.
func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// lineHeader holds the fields with which every line begins.
type lineHeader struct {
	Kind string `json:"kind"`
	N    uint64 `json:"n"` // line number, starting at 1
}

// Begin is the first line of an audit file. It links the file to the previous one.
type Begin struct {
	lineHeader
	Cluster string    `json:"cluster"`
	Node    string    `json:"node"`
	At      time.Time `json:"at"`
	// After is the checksum (JSON field "line") of the previous file's last line. It is zero if
	// this file does not continue another one.
	After Digest `json:"after"`
	// Seq is the sequence number of the last record before this file. It is 0 if there is none or
	// it is unknown.
	Seq uint64 `json:"seq"`
	// Hash is the chain hash of the record with the number Seq.
	Hash Digest `json:"hash"`
	// Why is the reason why the previous file was abandoned. It is empty after a normal rotation by
	// size.
	Why string `json:"why,omitempty"`
}

// recordLine is the JSON form of a policy.AuditRecord.
type recordLine struct {
	lineHeader
	Seq         uint64        `json:"seq"`
	Index       uint64        `json:"index"`
	At          time.Time     `json:"at"`
	By          string        `json:"by"`
	RequestID   string        `json:"request_id,omitempty"`
	Reason      string        `json:"reason,omitempty"`
	Changes     []changeCount `json:"changes"`
	Objects     []string      `json:"objects,omitempty"`
	Differences []string      `json:"differences,omitempty"`
	More        int           `json:"more,omitempty"`
	Digest      Digest        `json:"digest"`
	Prev        Digest        `json:"prev"`
	Hash        Digest        `json:"hash"`
}

type changeCount struct {
	Kind  string `json:"kind"`
	Count int    `json:"count"`
}

// Gap is a line that marks the records From to To, inclusive, as missing from the file.
type Gap struct {
	lineHeader
	From uint64    `json:"from"`
	To   uint64    `json:"to"`
	At   time.Time `json:"at"`
	Why  string    `json:"why"`
}

// Refusal is a line that counts how many of one principal's API calls were refused with one code in
// one minute. The counts of several lines for the same minute add up.
type Refusal struct {
	lineHeader
	Minute time.Time `json:"minute"`
	By     string    `json:"by"`
	Code   string    `json:"code"`
	Count  int       `json:"count"`
}

func newRecordLine(r *policy.AuditRecord) *recordLine {
	out := &recordLine{
		Seq: r.Seq, Index: uint64(r.Index), At: r.At.UTC(), By: string(r.By), RequestID: string(r.RequestID), Reason: r.Reason,
		Objects: r.Objects, Differences: r.Differences, More: r.More, Digest: r.Digest, Prev: r.Prev, Hash: r.Hash, Changes: []changeCount{},
	}
	for _, k := range r.Kinds {
		out.Changes = append(out.Changes, changeCount{k.Kind, k.Count})
	}
	return out
}

func (l *recordLine) toAuditRecord() *policy.AuditRecord {
	r := &policy.AuditRecord{
		Seq: l.Seq, Index: record.Index(l.Index), At: l.At.UTC(), By: record.Principal(l.By), RequestID: policy.RequestID(l.RequestID),
		Reason: l.Reason, Objects: l.Objects, Differences: l.Differences, More: l.More, Digest: l.Digest, Prev: l.Prev, Hash: l.Hash,
	}
	for _, c := range l.Changes {
		r.Kinds = append(r.Kinds, policy.AuditKind{Kind: c.Kind, Count: c.Count})
	}
	return r
}

// Encoder writes the lines of one audit file, and links each line to the previous one by its hash.
type Encoder struct {
	w          io.Writer
	lines      uint64
	lastDigest Digest // "line" field of the last line
	size       int64
}

// NewEncoder writes b to w as the first line of a new file, and returns an Encoder for the
// following lines.
func NewEncoder(w io.Writer, b Begin) (*Encoder, error) {
	e := &Encoder{w: w}
	b.At = b.At.UTC()
	return e, e.writeLine(kindBegin, &b.lineHeader, &b)
}

// Record writes a line with one record of the audit chain.
func (e *Encoder) Record(r *policy.AuditRecord) error {
	l := newRecordLine(r)
	return e.writeLine(kindRecord, &l.lineHeader, l)
}

// Gap writes a line that marks a range of records as missing.
func (e *Encoder) Gap(g Gap) error { return e.writeLine(kindGap, &g.lineHeader, &g) }

// Refusal writes a line with a count of refused calls.
func (e *Encoder) Refusal(r Refusal) error { return e.writeLine(kindRefusals, &r.lineHeader, &r) }

// lineFieldLength is the length of the suffix ,"line":"…"} with which each line ends, excluding the
// line feed.
const lineFieldLength = len(`,"line":"`) + 2*sha256.Size + len(`"}`)

// writeLine sets the kind and line number in h, which must be the header of v, and writes v as JSON
// with the "line" field appended.
func (e *Encoder) writeLine(kind string, h *lineHeader, v any) error {
	h.Kind, h.N = kind, e.lines+1
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return fmt.Errorf("cannot encode audit line: %w", err)
	}
	body := bytes.TrimSuffix(buf.Bytes(), []byte("}\n"))
	sum := lineDigest(e.lastDigest, body)
	line := append(append(append([]byte{}, body...), `,"line":"`...), sum.String()...)
	line = append(line, "\"}\n"...)
	if len(line) > maxLineBytes {
		return fmt.Errorf("cannot write audit line of %d bytes: the maximum is %d", len(line), maxLineBytes)
	}
	if _, err := e.w.Write(line); err != nil {
		return fmt.Errorf("cannot write audit line: %w", err)
	}
	e.lines = e.lines + 1
	e.lastDigest = sum
	e.size = e.size + int64(len(line))
	return nil
}

// lineDigest returns the checksum for a line's "line" field: the SHA-256 of the previous line's
// checksum followed by body, which is the text of the line up to that field.
func lineDigest(before Digest, body []byte) Digest {
	h := sha256.New()
	h.Write(before[:])
	h.Write(body)
	return Digest(h.Sum(nil))
}

// splitLineField splits a line into the part before its "line" field and the value of that field.
func splitLineField(line []byte) (body []byte, field Digest, err error) {
	cut := len(line) - lineFieldLength
	if cut < 0 || !bytes.HasPrefix(line[cut:], []byte(`,"line":"`)) || !bytes.HasSuffix(line, []byte(`"}`)) {
		return nil, field, errors.New("does not end with the \"line\" checksum field")
	}
	digits := line[cut+len(`,"line":"`) : len(line)-len(`"}`)]
	return line[:cut], field, field.UnmarshalText(digits)
}
