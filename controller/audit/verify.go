package audit

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/tidegate/tidegate/policy"
)

// maxProblems limits the problems that a Report lists, because one modification may invalidate many
// later lines.
const maxProblems = 20

// Problem describes a line of an audit file that the Writer cannot have written in that form or
// position.
type Problem struct {
	File string // name as passed to Verify
	Line int    // line number, starting at 1
	Text string
}

// String returns FILE:LINE: text.
func (p Problem) String() string { return fmt.Sprintf("%s:%d: %s", p.File, p.Line, p.Text) }

// Report is the result of verifying one audit file, or several consecutive ones.
type Report struct {
	Lines    int
	Records  int
	Refused  int // total number of refused calls
	First    *policy.AuditRecord
	Last     *policy.AuditRecord
	Begin    Begin // first line of the first file
	Gaps     []Gap
	Problems []Problem // the first maxProblems problems
	More     int       // number of further problems
	// Torn is true if the last line of the last file is incomplete, because the node stopped while
	// writing it or the file was truncated.
	Torn bool

	lastDigest Digest // "line" field of the last line
	// seq and hash identify the last audit record so far. They come from the latest record, Begin
	// or Gap line.
	seq  uint64
	hash Digest
	// completeBytes is the offset of the end of the last complete line in the last file.
	completeBytes int64
}

// OK reports whether the files have no problems, no gaps and no incomplete last line. Records that
// are missing at the end can be detected only by comparison with the cluster.
func (r *Report) OK() bool { return len(r.Problems) == 0 && len(r.Gaps) == 0 && !r.Torn }

func (r *Report) addProblem(file string, line int, format string, args ...any) {
	if len(r.Problems) == maxProblems {
		r.More++
		return
	}
	r.Problems = append(r.Problems, Problem{file, line, fmt.Sprintf(format, args...)})
}

// Verify checks consecutive audit files in the given order. It checks each line against the
// previous line, each record against its own hash and the previous record, and each file against
// the end of the previous file. If onRecord is not nil, Verify calls it for each record. The error
// reports a failure to read; problems with the content are listed in the Report.
func Verify(onRecord func(*policy.AuditRecord), files ...File) (*Report, error) {
	out := &Report{}
	var v verifier
	for i, f := range files {
		if out.Torn {
			out.addProblem(v.file, v.line+1, "the last line is truncated, and another file follows")
			out.Torn = false
		}
		v = verifier{Report: out, file: f.Name, onRecord: onRecord, isFirstFile: i == 0}
		if err := v.verifyFile(f.Data); err != nil {
			return out, fmt.Errorf("cannot read %q: %w", f.Name, err)
		}
	}
	return out, nil
}

// File is an audit file to verify. Its name is used in problems and errors.
type File struct {
	Name string
	Data io.Reader
}

// verifier checks one audit file and adds its findings to a Report, which it shares with the
// verifiers of the other files.
type verifier struct {
	*Report
	file        string
	onRecord    func(*policy.AuditRecord)
	isFirstFile bool

	line           int
	prevDigest     Digest // "line" field of the previous line
	prevFileDigest Digest // "line" field of the previous file's last line
}

func (v *verifier) verifyFile(in io.Reader) error {
	r := bufio.NewReaderSize(in, maxLineBytes+1)
	v.completeBytes = 0
	v.prevFileDigest = v.lastDigest
	for {
		line, err := r.ReadSlice('\n')
		switch {
		case errors.Is(err, io.EOF) && len(line) == 0:
			if v.line == 0 {
				v.addProblem(v.file, 1, "the file is empty")
			}
			return nil
		case errors.Is(err, io.EOF):
			v.Torn = true
			return nil
		case errors.Is(err, bufio.ErrBufferFull):
			v.addProblem(v.file, v.line+1, "the line has more than %d bytes", maxLineBytes)
			return nil
		case err != nil:
			return err
		}
		v.line++
		v.Lines++
		v.completeBytes += int64(len(line))
		v.checkLine(bytes.TrimRight(line, "\r\n")) // A copy of the file may have CRLF line endings.
	}
}

// checkLine verifies one line. The line after a modified one is checked against the digest that the
// modified line states, so that one modification is reported as one problem.
func (v *verifier) checkLine(line []byte) {
	body, field, err := splitLineField(line)
	if err != nil {
		v.addProblem(v.file, v.line, "was changed: it %v", err)
		return
	}
	before := v.prevDigest
	v.prevDigest, v.lastDigest = field, field
	whole := append(append([]byte{}, body...), '}')
	var h lineHeader
	if err := json.Unmarshal(whole, &h); err != nil {
		v.addProblem(v.file, v.line, "was changed: %v", err)
		return
	}
	err = v.checkContent(h.Kind, whole)
	switch { // Report only the first failed check, so that one modification is one problem.
	case h.N != uint64(v.line):
		v.addProblem(v.file, v.line, "states that it is line %d: lines before it were removed, added or moved", h.N)
	case v.line == 1 && h.Kind != kindBegin:
		v.addProblem(v.file, v.line, "is not the beginning of a file: the lines before it were removed")
	case err != nil:
		v.addProblem(v.file, v.line, "%v", err)
	case lineDigest(before, body) != field:
		v.addProblem(v.file, v.line, "was changed, or the previous line was changed")
	}
}

// checkContent decodes a line of the given kind, checks it against the preceding lines, and updates
// the Report.
func (v *verifier) checkContent(kind string, line []byte) error {
	switch kind {
	case kindBegin:
		var b Begin
		return errors.Join(decodeStrict(line, &b), v.checkBegin(b))
	case kindRecord:
		var l recordLine
		if err := decodeStrict(line, &l); err != nil {
			return err
		}
		return v.checkRecord(l.toAuditRecord())
	case kindGap:
		var g Gap
		if err := decodeStrict(line, &g); err != nil {
			return err
		}
		if g.From != v.seq+1 || g.To < g.From {
			return fmt.Errorf("states that records %d to %d are missing after record %d", g.From, g.To, v.seq)
		}
		v.Gaps = append(v.Gaps, g)
		v.seq, v.hash = g.To, Digest{}
		return nil
	case kindRefusals:
		var r Refusal
		if err := decodeStrict(line, &r); err != nil {
			return err
		}
		v.Refused += r.Count
		return nil
	}
	return fmt.Errorf("has the unknown kind %q", kind)
}

// decodeStrict decodes a JSON line and rejects unknown fields.
func decodeStrict(line []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(line))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return fmt.Errorf("was changed: %w", err)
	}
	return nil
}

// checkBegin checks that b is the first line of its file and continues the previous file.
func (v *verifier) checkBegin(b Begin) error {
	if v.line != 1 {
		return errors.New("is a file header in the middle of a file")
	}
	seq, hash := v.seq, v.hash
	v.seq, v.hash = b.Seq, b.Hash
	if v.isFirstFile {
		v.Begin = b
		return nil
	}
	if b.Why != "" {
		return nil // The line itself states that it does not continue the previous file.
	}
	if b.After != v.prevFileDigest {
		return errors.New("does not continue the previous file: lines at its end were removed or changed, or a file is missing")
	}
	if b.Seq != seq || b.Hash != hash && hash != (Digest{}) {
		return fmt.Errorf("begins after record %d, but the previous file ends with record %d", b.Seq, seq)
	}
	return nil
}

// checkRecord adds r to the Report, and checks its hash, its sequence number and its link to the
// previous record.
func (v *verifier) checkRecord(r *policy.AuditRecord) error {
	seq, hash := v.seq, v.hash
	v.seq, v.hash = r.Seq, r.Hash
	v.Records++
	if v.First == nil {
		v.First = r
	}
	v.Last = r
	if v.onRecord != nil {
		v.onRecord(r)
	}
	switch {
	case r.Hash != r.Sum():
		return fmt.Errorf("record %d was changed: its hash does not match its content", r.Seq)
	case r.Seq != seq+1:
		return fmt.Errorf("record %d follows record %d: records were removed, added or moved", r.Seq, seq)
	case seq == 0 && r.Prev != [32]byte{}, hash != (Digest{}) && Digest(r.Prev) != hash:
		return fmt.Errorf("record %d does not follow record %d of this file: one of them was changed", r.Seq, seq)
	}
	return nil
}
