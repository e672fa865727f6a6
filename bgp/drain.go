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
	"github.com/tidegate/tidegate/internal/atomicfile"
)

// remindEvery is how often the log is told that the speaker stays out.
const remindEvery = wanted.Instant(time.Minute)

// StayOut withdraws everything from all sessions, unpaced, and keeps the Speaker out until Resume; sessions stay up.
// Sets are taken and not announced meanwhile. It waits for no router, and works before, during and without Run. The
// order is then kept in Config.OutFile; if that fails everything is withdrawn nevertheless, and the order says so.
// What is returned is the request in force: the first of several stands, and already is true then. Status shows when all
// is withdrawn: Sent and Withdrawing of every session are 0.
func (s *Speaker) StayOut(o wanted.Out) (inForce wanted.Out, already bool) {
	s.ordering.Lock()
	defer s.ordering.Unlock()
	was := s.order()
	switch {
	case was != nil && was.Trouble == "":
		return *was, true
	case was != nil && was.By != "":
		o = *was // it was not kept: now it may be
	}
	o.Trouble = ""
	if o.Since.IsZero() {
		o.Since = s.deps.Now()
	}
	o.Since = o.Since.UTC().Round(0)
	s.obey(&o)
	s.log.Warn("everything is withdrawn, and this node announces nothing until tidegate speaker resume", "by", o.By, "reason", o.Reason)
	if err := writeOut(s.cfg.OutFile, o); err != nil {
		s.log.Error("the request to stay out will be lost at a restart", "err", err)
		kept := o
		kept.Trouble = "the request will be lost at a restart: " + err.Error()
		o = kept
		s.obey(&kept)
	}
	return o, was != nil
}

// Resume ends what StayOut began: the newest Set is announced again, as far as its lease and lifetimes have not passed,
// at the routers' pace. It returns the request that it ended, and false if there was none. If the record of the request
// cannot be removed it fails, and the Speaker stays out: it would be out again after the next restart.
func (s *Speaker) Resume() (ended wanted.Out, was bool, err error) {
	s.ordering.Lock()
	defer s.ordering.Unlock()
	o := s.order()
	if o == nil {
		return wanted.Out{}, false, nil
	}
	if err := removeOut(s.cfg.OutFile); err != nil {
		return *o, true, fmt.Errorf("cannot resume, everything stays withdrawn: %w", err)
	}
	s.obey(nil)
	s.log.Warn("this node announces again", "out_since", o.Since, "by", o.By, "reason", o.Reason)
	return *o, true, nil
}

// Out is the request to stay out that is in force, and false if there is none. Unlike Status it costs nothing.
func (s *Speaker) Out() (wanted.Out, bool) {
	if o := s.order(); o != nil {
		return *o, true
	}
	return wanted.Out{}, false
}

func (s *Speaker) order() *wanted.Out {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out
}

func (s *Speaker) obey(o *wanted.Out) {
	s.mu.Lock()
	s.out = o
	s.mu.Unlock()
	s.wake()
}

// obey makes out the order that the plans obey, nil for none, and tells the log of it every minute.
func (b *board) obey(out *wanted.Out, now wanted.Instant) {
	if out != b.out {
		b.out = out
		b.reminded = 0
		b.inForce = false
	}
	if b.out == nil || b.reminded != 0 && now < b.reminded+remindEvery {
		return
	}
	b.reminded = now
	b.speaker.log.Warn("this node is out at an operator's request and announces nothing; to announce again, run here: tidegate speaker resume",
		"since", b.out.Since, "by", b.out.By, "reason", b.out.Reason, "trouble", b.out.Trouble)
}

// The order to stay out is kept in a small file. Somebody wanted everything withdrawn, so a file that cannot be read
// means the same as one that can: only its absence lets the speaker announce.

// maxOutFile is how much of the file is read, in octets.
const maxOutFile = 64 << 10

// outRecord is the content of the file.
type outRecord struct {
	Version int       `json:"version"`
	Since   time.Time `json:"since"`
	By      string    `json:"by"`
	Reason  string    `json:"reason"`
}

// outVersion is the version of outRecord that is written; others are not understood.
const outVersion = 1

// readOut returns the order in the file, or nil if there is no file.
func readOut(path string) *wanted.Out {
	if path == "" {
		return nil
	}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var data []byte
	if err == nil {
		data, err = io.ReadAll(io.LimitReader(f, maxOutFile))
		err = errors.Join(err, f.Close())
	}
	var o wanted.Out
	if err == nil {
		o, err = parseOut(data)
	}
	if err != nil {
		return &wanted.Out{
			Reason:  "unknown: a request to stay out was recorded, but cannot be read",
			Trouble: fmt.Sprintf("cannot read the request to stay out in %q, so this node stays out: %v", path, err),
		}
	}
	return &o
}

// parseOut is the inverse of formatOut.
func parseOut(data []byte) (wanted.Out, error) {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	var r outRecord
	if err := d.Decode(&r); err != nil {
		return wanted.Out{}, fmt.Errorf("it is damaged: %w", err)
	}
	switch {
	case d.More():
		return wanted.Out{}, errors.New("it is damaged: there is more in it than one request")
	case r.Version != outVersion:
		return wanted.Out{}, fmt.Errorf("it has version %d, and this program knows version %d", r.Version, outVersion)
	case r.By == "" || r.Since.IsZero():
		return wanted.Out{}, errors.New("it is damaged: it does not say who made the request and when")
	}
	return wanted.Out{Since: r.Since, By: r.By, Reason: r.Reason}, nil
}

func formatOut(o wanted.Out) ([]byte, error) {
	b, err := json.Marshal(outRecord{Version: outVersion, Since: o.Since, By: o.By, Reason: o.Reason})
	return append(b, '\n'), err
}

// writeOut keeps the order in the file: when it returns nil it survives a restart.
func writeOut(path string, o wanted.Out) error {
	if path == "" {
		return nil
	}
	data, err := formatOut(o)
	if err != nil {
		return fmt.Errorf("cannot write %q: %w", path, err)
	}
	if err = atomicfile.Write(path, data); errors.Is(err, syscall.ENOSPC) && os.WriteFile(path, nil, 0o600) == nil {
		return atomicfile.SyncDir(filepath.Dir(path)) // an empty file needs no space, and keeps the speaker out too
	}
	return err
}

// removeOut removes the file, whatever is in it: when it returns nil it is gone from the disk too.
func removeOut(path string) error {
	if path == "" {
		return nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot remove the request to stay out: %w", err)
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}
