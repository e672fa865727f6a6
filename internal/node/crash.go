package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/atomicfile"
)

// A message from a router can crash the speaker, because GoBGP decodes it in its own goroutine,
// where the panic cannot be recovered. The runtime then writes that goroutine's stack to a file,
// labelled with the number of its BGP engine (GoBGP server instance). The next speaker process
// reads the file and identifies the router. It stops connecting to a router that has caused two
// crashes.

const (
	crashLimit     = 2              // crashes until a router is quarantined
	crashRetention = 24 * time.Hour // how long a router's record is kept
)

// crashRecord summarises the speaker crashes that one router has caused.
type crashRecord struct {
	Router string    `json:"router"`
	Count  int       `json:"count"`
	Last   time.Time `json:"last"`
	What   string    `json:"what"` // the panic or fatal error line
}

// crashTracker records which router each BGP engine is connected to, and attributes a crash of the
// previous speaker process to a router.
type crashTracker struct {
	dir    string
	log    *slog.Logger
	output *os.File

	mu      sync.Mutex // guards the fields below
	crashes map[netip.Addr]crashRecord
	engines map[string]engineRecord
}

// engineRecord identifies the router to which a BGP engine last connected.
type engineRecord struct {
	Router  string     `json:"router"`
	Address netip.Addr `json:"address"`
}

// newCrashTracker evaluates the crash report of the previous process, if any, and directs this
// process's crash output to a file. It logs and skips unreadable files, because they must not
// prevent announcements.
func newCrashTracker(dir string, log *slog.Logger, now func() time.Time) (*crashTracker, error) {
	w := &crashTracker{dir: dir, log: log, crashes: map[netip.Addr]crashRecord{}, engines: map[string]engineRecord{}}
	engines := map[string]engineRecord{}
	w.readJSON(engineRecordsFile(dir), &engines)
	w.readJSON(crashRecordsFile(dir), &w.crashes)
	maps.DeleteFunc(w.crashes, func(_ netip.Addr, r crashRecord) bool { return now().Sub(r.Last) > crashRetention })
	text, err := os.ReadFile(crashFile(dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Error("cannot read the previous speaker's crash report", "err", err)
	}
	if len(text) > 0 {
		if err := atomicfile.Write(lastCrashFile(dir), text); err != nil {
			log.Error("cannot save the report of the last crash", "err", err)
		}
		w.recordCrash(text, engines, now())
	}
	if w.output, err = os.OpenFile(crashFile(dir), os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600); err != nil {
		return nil, fmt.Errorf("cannot record crashes: %w", err)
	}
	if err := debug.SetCrashOutput(w.output, debug.CrashOptions{}); err != nil {
		return nil, errors.Join(fmt.Errorf("cannot record crashes: %w", err), w.output.Close())
	}
	return w, nil
}

func (w *crashTracker) close() {
	// The sessions are closed, so no router can cause a crash any more. Stop recording, and ignore
	// errors.
	_ = debug.SetCrashOutput(nil, debug.CrashOptions{})
	_ = w.output.Close()
}

func (w *crashTracker) readJSON(file string, into any) {
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err == nil {
		err = json.Unmarshal(data, into)
	}
	if err != nil {
		w.log.Error("cannot read the records of earlier speaker crashes", "file", file, "err", err)
	}
}

func (w *crashTracker) writeJSON(file string, v any) {
	data, err := json.Marshal(v)
	if err == nil {
		err = atomicfile.Write(file, append(data, '\n'))
	}
	if err != nil {
		w.log.Error("cannot save the records that attribute speaker crashes to routers", "file", file, "err", err)
	}
}

// recordCrash logs a summary of the given crash report. If a router's message caused the crash, it
// also updates and saves that router's record.
func (w *crashTracker) recordCrash(text []byte, engines map[string]engineRecord, now time.Time) {
	summary, engine := parseCrash(text)
	culprit, known := engines[engine]
	if !known {
		w.log.Error("the previous speaker crashed, but not because of a router's message", "what", summary, "file", lastCrashFile(w.dir))
		return
	}
	r := w.crashes[culprit.Address]
	r.Router = culprit.Router
	r.Count++
	r.Last = now
	r.What = summary
	w.crashes[culprit.Address] = r
	w.log.Error("the previous speaker crashed while reading a router's message", "router", culprit.Router, "address", culprit.Address,
		"times", r.Count, "what", summary, "file", lastCrashFile(w.dir))
	w.writeJSON(crashRecordsFile(w.dir), w.crashes)
}

// quarantineReason returns why the speaker must not connect to the router at address a, or "" if it
// may.
func (w *crashTracker) quarantineReason(a netip.Addr) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	r, ok := w.crashes[a]
	if !ok || r.Count < crashLimit {
		return ""
	}
	return fmt.Sprintf("quarantined: messages from the router crashed the speaker %d times, last at %s (%s); to try it again: "+
		"tidegate speaker unquarantine %s",
		r.Count, r.Last.UTC().Format(time.RFC3339), r.What, r.Router)
}

// releaseRouter deletes the crash record of a router, identified by name or address, and returns a
// description of that record. It updates the file before the map, because the next process would
// reload a record that remained on disk.
func (w *crashTracker) releaseRouter(router string) (description string, hadCrashes bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	left := maps.Clone(w.crashes)
	var known crashRecord
	maps.DeleteFunc(left, func(a netip.Addr, r crashRecord) bool {
		found := a.String() == router || r.Router == router
		if found {
			known = r
		}
		return found
	})
	if len(left) == len(w.crashes) {
		return "", false, nil
	}
	data, err := json.Marshal(left)
	if err == nil {
		err = atomicfile.Write(crashRecordsFile(w.dir), append(data, '\n'))
	}
	if err != nil {
		return "", true, fmt.Errorf("cannot delete the crash record of %q: %w", router, err)
	}
	w.crashes = left
	return fmt.Sprintf("its messages crashed the speaker %s, last at %s (%s)", formatOccurrences(known.Count), known.Last.UTC().Format(time.RFC3339), known.What), true, nil
}

func formatOccurrences(n int) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}

// recordConnection records on disk that the given BGP engine is about to connect to the router r.
func (w *crashTracker) recordConnection(engine string, r wanted.Router) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if record := (engineRecord{r.Name, r.Address}); w.engines[engine] != record {
		w.engines[engine] = record
		w.writeJSON(engineRecordsFile(w.dir), w.engines)
	}
}

// parseCrash returns the panic or fatal error line of a crash report, and the number of the BGP
// engine that was reading a router's message. That number is "" if the crash happened elsewhere.
func parseCrash(text []byte) (summary, engine string) {
	lines := strings.Split(string(text), "\n")
	if i := slices.IndexFunc(lines, func(l string) bool {
		return strings.HasPrefix(l, "panic: ") || strings.HasPrefix(l, "fatal error: ")
	}); i >= 0 {
		summary = lines[i]
		if len(summary) > 200 {
			summary = summary[:200]
		}
	}
	// The crashing goroutine is listed first, and its stack ends at an empty line.
	start := bytes.Index(text, []byte("\ngoroutine "))
	if start < 0 {
		return summary, ""
	}
	stack, _, _ := strings.Cut(string(text[start+1:]), "\n\n")
	head, frames, _ := strings.Cut(stack, "\n")
	m := regexp.MustCompile(`"?` + regexp.QuoteMeta(bgp.LabelEngine) + `"?: "?([0-9]+)`).FindStringSubmatch(head)
	if m == nil || !strings.Contains(frames, ").recvMessage") {
		return summary, "" // e.g. a crash while sending a rule
	}
	return summary, m[1]
}
