package bgp

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/atomicfile"
)

// drainReminderInterval is how often a drained speaker logs a reminder that it is drained.
const drainReminderInterval = wanted.Instant(time.Minute)

// StayOut drains the Speaker: it withdraws all routes from all sessions without pacing, and
// announces nothing until Resume is called. Sessions stay up, and new Sets are accepted but not
// announced. StayOut does not wait for any router, and works whether or not Run is running.
//
// The request is saved in Config.OutFile. If saving fails, the routes are withdrawn anyway, and the
// Trouble field of the request describes the failure.
//
// StayOut returns the active request. If the Speaker was already drained, the earlier request
// remains active and already is true. The withdrawal is complete when Status shows Sent and
// Withdrawing as 0 for every session.
func (s *Speaker) StayOut(o wanted.Out) (inForce wanted.Out, already bool) {
	s.drainMu.Lock()
	defer s.drainMu.Unlock()
	was := s.drainRequest()
	switch {
	case was != nil && was.Trouble == "":
		return *was, true
	case was != nil && was.By != "":
		o = *was // The earlier request could not be saved, so try to save it again.
	}
	o.Trouble = ""
	if o.Since.IsZero() {
		o.Since = s.deps.Now()
	}
	o.Since = o.Since.UTC().Round(0)
	s.setDrainRequest(&o)
	s.log.Warn("speaker drained: all routes are withdrawn until you run tidegate speaker resume", "by", o.By, "reason", o.Reason)
	if err := writeDrainFile(s.cfg.OutFile, o); err != nil {
		s.log.Error("cannot save the drain request; it will be lost at a restart", "err", err)
		kept := o
		kept.Trouble = "the drain request was not saved and will be lost at a restart: " + err.Error()
		o = kept
		s.setDrainRequest(&kept)
	}
	return o, was != nil
}

// Resume ends the drain that StayOut began. The routes of the latest Set are announced again at
// each router's pace, unless they or the lease have expired. Resume returns the request that it
// ended, or false if the Speaker was not drained. If the saved request cannot be deleted, Resume
// fails and the Speaker stays drained, because the next restart would drain it again.
func (s *Speaker) Resume() (ended wanted.Out, was bool, err error) {
	s.drainMu.Lock()
	defer s.drainMu.Unlock()
	o := s.drainRequest()
	if o == nil {
		return wanted.Out{}, false, nil
	}
	if err := removeDrainFile(s.cfg.OutFile); err != nil {
		return *o, true, fmt.Errorf("cannot resume, so all routes stay withdrawn: %w", err)
	}
	s.setDrainRequest(nil)
	s.log.Warn("speaker resumed; this node announces routes again", "out_since", o.Since, "by", o.By, "reason", o.Reason)
	return *o, true, nil
}

// Out returns the active drain request (see StayOut), or false if there is none. It is much cheaper
// than Status.
func (s *Speaker) Out() (wanted.Out, bool) {
	if o := s.drainRequest(); o != nil {
		return *o, true
	}
	return wanted.Out{}, false
}

func (s *Speaker) drainRequest() *wanted.Out {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.drain
}

func (s *Speaker) setDrainRequest(o *wanted.Out) {
	s.mu.Lock()
	s.drain = o
	s.mu.Unlock()
	s.wake()
}

// applyDrainRequest sets the drain request for the following plans. The argument out is nil if the
// speaker is not drained. While the speaker is drained, applyDrainRequest logs a reminder every
// minute.
func (b *planner) applyDrainRequest(out *wanted.Out, now wanted.Instant) {
	if out != b.drain {
		b.drain = out
		b.lastReminderAt = 0
		b.planValid = false
	}
	if b.drain == nil || b.lastReminderAt != 0 && now < b.lastReminderAt+drainReminderInterval {
		return
	}
	b.lastReminderAt = now
	b.speaker.log.Warn("this node is drained at an operator's request and announces no routes; "+
		"to resume, run on this node: tidegate speaker resume",
		"since", b.drain.Since, "by", b.drain.By, "reason", b.drain.Reason, "trouble", b.drain.Trouble)
}

// The drain request is stored in a small file. The existence of the file shows that an operator
// wanted all routes withdrawn, so an unreadable file drains the speaker just as a valid one does.
// The speaker announces routes only if the file is absent.

// maxDrainFileSize is the maximum number of bytes that are read from the drain file.
const maxDrainFileSize = 64 << 10

// drainRecord is the JSON content of the drain file.
type drainRecord struct {
	Version int       `json:"version"`
	Since   time.Time `json:"since"`
	By      string    `json:"by"`
	Reason  string    `json:"reason"`
}

// drainRecordVersion is the version of drainRecord that this program writes and accepts.
const drainRecordVersion = 1

// readDrainFile returns the drain request stored at path, or nil if path is empty or the file does
// not exist. If the file cannot be read or parsed, it returns a request whose Trouble field
// describes the problem.
func readDrainFile(path string) *wanted.Out {
	if path == "" {
		return nil
	}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var data []byte
	if err == nil {
		data, err = io.ReadAll(io.LimitReader(f, maxDrainFileSize))
		err = errors.Join(err, f.Close())
	}
	var o wanted.Out
	if err == nil {
		o, err = parseDrainRecord(data)
	}
	if err != nil {
		return &wanted.Out{
			Reason:  "unknown: a drain request was saved, but cannot be read",
			Trouble: fmt.Sprintf("cannot read the drain request in %q, so this node stays drained: %v", path, err),
		}
	}
	return &o
}

// parseDrainRecord decodes and validates the content of a drain file. It is the inverse of
// formatDrainRecord.
func parseDrainRecord(data []byte) (wanted.Out, error) {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	var r drainRecord
	if err := d.Decode(&r); err != nil {
		return wanted.Out{}, fmt.Errorf("the file is damaged: %w", err)
	}
	switch {
	case d.More():
		return wanted.Out{}, errors.New("the file is damaged: unexpected data after the request")
	case r.Version != drainRecordVersion:
		return wanted.Out{}, fmt.Errorf("the file has format version %d, but this program supports only version %d",
			r.Version, drainRecordVersion)
	case r.By == "" || r.Since.IsZero():
		return wanted.Out{}, errors.New("the file is damaged: the user or the time of the request is missing")
	}
	return wanted.Out{Since: r.Since, By: r.By, Reason: r.Reason}, nil
}

func formatDrainRecord(o wanted.Out) ([]byte, error) {
	b, err := json.Marshal(drainRecord{Version: drainRecordVersion, Since: o.Since, By: o.By, Reason: o.Reason})
	return append(b, '\n'), err
}

// writeDrainFile durably stores the drain request at path, so that the speaker stays drained after
// a restart. It does nothing if path is empty.
func writeDrainFile(path string, o wanted.Out) error {
	if path == "" {
		return nil
	}
	data, err := formatDrainRecord(o)
	if err != nil {
		return fmt.Errorf("cannot write %q: %w", path, err)
	}
	if err = atomicfile.Write(path, data); errors.Is(err, syscall.ENOSPC) && os.WriteFile(path, nil, 0o600) == nil {
		// An empty file needs no disk space, and also keeps the speaker drained.
		return atomicfile.SyncDir(filepath.Dir(path))
	}
	return err
}

// removeDrainFile deletes the drain file, whatever it contains, and syncs its directory so that the
// deletion is durable. It does nothing if path is empty.
func removeDrainFile(path string) error {
	if path == "" {
		return nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot remove the drain request: %w", err)
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}
