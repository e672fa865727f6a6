package collectorhealth

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lib/atomicfile"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// saveInterval is the interval between writes while only timestamps and rates change. It is long
// because the file shares a disk with the raft log.
const saveInterval = time.Minute

// File persists a Registry, so that a restarted node still notices that a collector is down. Read
// and write errors are logged, not returned.
type File struct {
	registry         *Registry
	path             string
	log              *slog.Logger
	savedFingerprint string // state fingerprint at the last save
}

// OpenFile loads the file at path, if it exists, into the newly created Registry r. It returns a
// File that saves r to the same path.
func OpenFile(r *Registry, path string, log *slog.Logger) *File {
	if err := r.load(path); err != nil {
		log.Warn("cannot read the list of collectors; a collector that is down now goes unnoticed unless another node knows it",
			"error", err)
	}
	return &File{registry: r, path: path, log: log, savedFingerprint: r.stateFingerprint()}
}

// ReadSavedSummary returns the detection summary as of the time at which a node last wrote the file
// at path, and that time. The summary does not include quarantines.
func ReadSavedSummary(path string) (*pb.DetectionSummary, time.Time, error) {
	r := New(time.Now)
	if err := r.load(path); err != nil {
		return nil, time.Time{}, err
	}
	return r.evaluate(r.savedAt, nil).summary(effectiveModes{}), r.savedAt, nil
}

func (r *Registry) load(path string) error {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	m := &pb.CollectorMemory{}
	if err := proto.Unmarshal(data, m); err != nil {
		return fmt.Errorf("cannot decode %q: %w", path, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// If the file seems to be from the future, a dead collector would count as working until then.
	shiftMemory(m, min(r.now().Sub(m.GetSentAt().AsTime()), 0))
	r.savedAt = m.GetSentAt().AsTime()
	for name, at := range m.GetForgotten() {
		r.forgotten[name] = at.AsTime()
	}
	for _, c := range m.GetCollectors() {
		r.storeMerged(c, nil)
	}
	return nil
}

// stateFingerprint returns a string that changes whenever a collector or an exporter is added, is
// removed or changes its state.
func (r *Registry) stateFingerprint() string {
	var b strings.Builder
	for _, c := range r.evaluate(r.now(), nil).collectors {
		fmt.Fprintln(&b, c.GetDetector(), c.GetName(), c.GetState())
		for _, e := range c.GetExporters() {
			fmt.Fprintln(&b, e.GetAddress(), e.GetState())
		}
	}
	return b.String()
}

// Run saves the Registry when the state of a collector or an exporter changes, every saveInterval,
// and when ctx is done.
func (f *File) Run(ctx context.Context) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var saved time.Time
	failed := false
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
		fingerprint := f.registry.stateFingerprint()
		due := ctx.Err() != nil || time.Since(saved) >= saveInterval
		if fingerprint == f.savedFingerprint && (fingerprint == "" || !due) {
			continue
		}
		f.savedFingerprint = fingerprint
		saved = time.Now()
		err := f.save()
		if err != nil && !failed {
			f.log.Warn("cannot save the list of collectors", "error", err)
		}
		failed = err != nil
	}
	return nil
}

// save writes the Registry to the file. It stores at most one customer per collector, which is
// enough to show that the collector has customers. The next report restores the full list.
func (f *File) save() error {
	m := f.registry.newMemoryMessage()
	for _, c := range f.registry.sortedCollectors() {
		short := cloneWithoutCustomers(c)
		short.Customers = c.GetCustomers()[:min(1, len(c.GetCustomers()))]
		m.Collectors = append(m.Collectors, short)
	}
	shiftMemory(m, f.registry.wallLead())
	data, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	return atomicfile.Write(f.path, data)
}

// shiftMemory adds the given offset to each timestamp in m.
func shiftMemory(m *pb.CollectorMemory, by time.Duration) {
	m.SentAt = timestamppb.New(m.GetSentAt().AsTime().Add(by))
	for name, at := range m.GetForgotten() {
		m.Forgotten[name] = timestamppb.New(at.AsTime().Add(by))
	}
	for _, c := range m.GetCollectors() {
		shiftTimes(c, by)
	}
}
