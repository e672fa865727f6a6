package audit

import (
	"bufio"
	"bytes"
	"errors"
	"os"
	"slices"
	"time"
)

// rotatedFile holds the size and modification time that an older audit file had when the Writer
// last checked it. Such a file should no longer change.
type rotatedFile struct {
	size    int64
	modTime time.Time
}

// checkRotatedFiles reports older audit files that were modified or removed. Normally it reads only
// the files' names, sizes and modification times. It verifies a file's content if the size or time
// has changed. When this process first sees a file, it verifies the content unless the file was
// last modified before the next one began. It verifies at most one file per call, because new
// records wait meanwhile.
func (w *Writer) checkRotatedFiles() {
	files, err := Files(w.cfg.Dir)
	if err != nil {
		return // Writing fails too in this case, and that failure is reported.
	}
	for name := range w.rotated {
		if !slices.Contains(files, name) {
			delete(w.rotated, name)
			w.reportTampering(name, "the audit file was removed externally; the files of other nodes have its records")
		}
	}
	if w.rotated == nil {
		w.rotated = map[string]rotatedFile{}
	}
	for i, name := range files[:max(0, slices.Index(files, w.name))] {
		info, err := os.Lstat(name)
		if err != nil {
			continue // The file was removed, which the next call reports.
		}
		was, known := w.rotated[name]
		if known && was.size == info.Size() && was.modTime.Equal(info.ModTime()) {
			continue
		}
		w.rotated[name] = rotatedFile{info.Size(), info.ModTime()}
		first, began, err := readFirstLine(files[i+1])
		switch {
		case err != nil:
			// The next file is damaged. That is reported separately, and must not be blamed on this
			// file.
			w.verifyRotatedFile(name)
		case !known && !info.ModTime().After(began):
			continue
		default:
			w.verifyRotatedFile(name, File{Name: files[i+1], Data: bytes.NewReader(first)})
		}
		return
	}
}

// verifyRotatedFile verifies the named file and reports its first problem as tampering. The
// optional argument next holds the first line of the following file, against which the end of this
// file is checked.
func (w *Writer) verifyRotatedFile(name string, next ...File) {
	f, err := os.Open(name)
	if err != nil {
		w.reportTampering(name, "cannot read the audit file", "error", err)
		return
	}
	defer f.Close() //nolint:errcheck // it was only read
	report, err := Verify(nil, append([]File{{Name: name, Data: f}}, next...)...)
	switch {
	case err != nil:
		w.reportTampering(name, "cannot read the audit file", "error", err)
	case len(report.Problems) > 0:
		p := report.Problems[0]
		w.reportTampering(name, "the audit file was modified externally; compare it with the files of other nodes", "line", p.Line,
			"line_problem", p.Text)
	}
}

// readFirstLine returns the verified first line of an audit file, and the time that the line
// states.
func readFirstLine(name string) (line []byte, at time.Time, err error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, at, err
	}
	defer f.Close() //nolint:errcheck // it was only read
	if line, err = bufio.NewReaderSize(f, maxLineBytes).ReadBytes('\n'); err != nil {
		return nil, at, err
	}
	report, err := Verify(nil, File{Name: name, Data: bytes.NewReader(line)})
	if err != nil {
		return nil, at, err
	}
	if len(report.Problems) > 0 {
		return nil, at, errors.New(report.Problems[0].String())
	}
	return line, report.Begin.At, nil
}
