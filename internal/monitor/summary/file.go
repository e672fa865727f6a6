package summary

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"net/netip"
	"os"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/atomicfile"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// saveEvery is how much a crash loses.
const saveEvery = 30 * time.Second

// line is a summary in the file: its CRC-32, a space, and its protobuf in base64. A damaged line costs no other.
func line(message []byte) []byte {
	return fmt.Appendf(nil, "%08x %s\n", crc32.ChecksumIEEE(message), base64.StdEncoding.EncodeToString(message))
}

// save writes the file if anything has changed. Nothing depends on it, so a failure is only logged.
func (r *Recorder) save() {
	data, changed := r.encode()
	if !changed || r.deps.Path == "" {
		return
	}
	if err := atomicfile.Write(r.deps.Path, data); err != nil {
		r.deps.Logger.Warn("cannot save the summaries of attacks", "error", err)
	}
}

func (r *Recorder) encode() (data []byte, changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.changed {
		return nil, false
	}
	r.changed = false
	for _, one := range r.records {
		if message, err := proto.Marshal(one.AttackSummary); err == nil { // it fails for text that is not UTF-8
			data = append(data, line(message)...)
		}
	}
	return data, true
}

func (r *Recorder) load() {
	if r.deps.Path == "" {
		return
	}
	data, err := os.ReadFile(r.deps.Path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.deps.Logger.Warn("cannot read the summaries of earlier attacks", "error", err)
	}
	damaged := 0
	for text := range bytes.Lines(data) {
		if one := restore(text); one != nil {
			r.records = append(r.records, one)
		} else {
			damaged++
		}
	}
	if damaged > 0 {
		r.deps.Logger.Warn("some summaries of earlier attacks are damaged", "file", r.deps.Path, "lines", damaged)
	}
}

// restore reads a line; nil if it is damaged. An attack that was going on is over until it is reported again.
func restore(text []byte) *record {
	_, encoded, _ := bytes.Cut(text, []byte(" "))
	message, err := base64.StdEncoding.AppendDecode(nil, encoded)
	s := &pb.AttackSummary{}
	if err != nil || !bytes.Equal(line(message), text) || proto.Unmarshal(message, s) != nil || s.GetAttack().GetLastReported() == nil {
		return nil
	}
	if c := s.GetTraffic(); c != nil && c.GetStep().AsDuration() < traffic.Step {
		return nil
	}
	if s.GetEnded() == nil {
		s.Ended = s.GetAttack().GetLastReported()
	}
	one := &record{AttackSummary: s, seen: s.GetEnded().AsTime()}
	for _, target := range s.GetAttack().GetTargets() {
		if p, err := netip.ParsePrefix(target); err == nil {
			one.targets = append(one.targets, p)
		}
	}
	one.targets = space.Fewest(one.targets)
	return one
}
