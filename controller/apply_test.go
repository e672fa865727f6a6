//go:build !race || slow

package controller

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// incompressibleDocuments returns n documents that each take at least 150 bytes after compression.
func incompressibleDocuments(n int) []inventory.Document {
	r, noise := rand.NewChaCha8([32]byte{}), make([]byte, 150)
	docs := make([]inventory.Document, n)
	for i := range docs {
		_, _ = r.Read(noise) // never fails
		docs[i] = &inventory.ProtectedBlock{
			Name: fmt.Sprintf("block-%d", i), Kind: inventory.BlockInfrastructure, Note: base64.StdEncoding.EncodeToString(noise),
			Prefixes: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i >> 8), byte(i)}), 24)},
		}
	}
	return docs
}

// TestLargeApplyReplicatesUpToSizeLimit checks that an apply above the entry size limit of older
// cluster levels is committed as one entry and reaches all nodes. An apply above the 8 MiB limit is
// refused by both Preview and Write, with the same reason.
func TestLargeApplyReplicatesUpToSizeLimit(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		before := l.entryCount()
		out := l.write(Command{By: operator, Reason: "test", RequestID: "a", Request: &decide.ApplyRequest{Documents: incompressibleDocuments(4000)}})
		if n := l.entryCount() - before; n > 2 { // one entry may be a lease
			t.Errorf("the apply wrote %d log entries, want at most 2", n)
		}
		cl.wait("the documents to reach all nodes", func() bool {
			for _, n := range cl.nodes {
				if _, there := n.c.State().Document(inventory.DocumentRef{Kind: inventory.KindProtectedBlock, Name: "block-3999"}); !there {
					return false
				}
			}
			return true
		})
		again := l.write(Command{By: operator, Reason: "test", RequestID: "a", Request: &decide.ApplyRequest{Documents: incompressibleDocuments(4000)}})
		if !again.Repeated || again.Index != out.Index {
			t.Errorf("retry = %+v, want Repeated with index %d", again, out.Index)
		}
		large := Command{By: operator, Reason: "test", RequestID: "b", Request: &decide.ApplyRequest{Documents: incompressibleDocuments(60_000)}}
		planned, _, err := l.c.Preview(t.Context(), large)
		if err != nil {
			t.Fatal(err)
		}
		applied, err := l.c.Write(t.Context(), large)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range []decide.Decision{planned, applied.Decision} {
			if d.Verdict.Kind != record.Refused || d.Verdict.Reason.Code != reason.TooLarge || !strings.Contains(d.Verdict.Reason.Text, "the limit for one entry is 8 MiB") {
				t.Errorf("oversized apply: verdict = %+v, want a TooLarge refusal that mentions the 8 MiB limit", d.Verdict)
			}
		}
		if planned.Verdict.Reason != applied.Decision.Verdict.Reason {
			t.Errorf("Preview reason = %q, Write reason = %q; want them equal", planned.Verdict.Reason.Text, applied.Decision.Verdict.Reason.Text)
		}
		l.write(apply("c")) // the node still accepts writes
	})
}

// TestFitsIsAccurateNearEntrySizeLimit checks that codec.Fits accepts changes at 98 % of the entry
// size limit and rejects changes at 102 %.
func TestFitsIsAccurateNearEntrySizeLimit(t *testing.T) {
	z, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	docs := incompressibleDocuments(60_000)
	some, err := codec.PackItem(codec.Item{Changes: (&decide.ApplyRequest{Documents: docs[:4000]}).Changes(policy.NewState())})
	if err != nil {
		t.Fatal(err)
	}
	// Estimate the number of documents that fill an entry from the compressed size of 4,000.
	most := MaxEntry * 4000 / len(z.EncodeAll(some, nil))
	for _, row := range []struct {
		percent int
		fits    bool
	}{{98, true}, {102, false}} {
		changes := (&decide.ApplyRequest{Documents: docs[:most*row.percent/100]}).Changes(policy.NewState())
		if err := codec.Fits(changes); (err == nil) != row.fits {
			t.Errorf("Fits at %d %% of the limit = %v, want fits = %t", row.percent, err, row.fits)
		}
	}
}
