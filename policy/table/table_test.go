package table

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// tableTwin is one version of a table together with its expected entries.
type tableTwin struct {
	table   Table[int]
	entries map[string]int
}

// TestPropertyTableEqualsMap applies the same random changes to a Table and a map, and compares
// them after each commit. It compares some versions again at the end, because a committed version
// must never change.
func TestPropertyTableEqualsMap(t *testing.T) {
	for seed := range uint64(40) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		now := tableTwin{entries: map[string]int{}}
		var before []tableTwin
		// Each seed chooses the size of the key space, and whether keys are mostly added in
		// ascending order and removed from the front.
		space := 1 << (2 + rnd.IntN(12))
		ascending := rnd.IntN(3) == 0
		for step := range 300 {
			fork := tableTwin{table: now.table, entries: maps.Clone(now.entries)}
			if rnd.IntN(4) == 0 { // add or remove a whole range of keys
				from, grow := rnd.IntN(space), rnd.IntN(2) == 0
				for n := from; n < min(space, from+rnd.IntN(400)); n++ {
					k := fmt.Sprintf("s%06d", n)
					if grow {
						fork.table.Set([]byte(k), step)
						fork.entries[k] = step
					} else {
						fork.table.Remove([]byte(k))
						delete(fork.entries, k)
					}
				}
			}
			for i := range rnd.IntN(1 << rnd.IntN(7)) {
				n := rnd.IntN(space)
				if ascending && rnd.IntN(4) > 0 {
					n = step*64 + i
				}
				k := fmt.Sprintf("%c%0*d", 'a'+n%3, n%5, n)
				if seed%2 == 0 && step%100 > 50 || rnd.IntN(3) == 0 {
					// Alternate between growing and shrinking.
					if ascending && len(fork.entries) > 0 {
						first, _, _ := fork.table.Min()
						k = string(first)
					}
					fork.table.Remove([]byte(k))
					delete(fork.entries, k)
				} else {
					fork.table.Set([]byte(k), step)
					fork.entries[k] = step
				}
			}
			if rnd.IntN(5) == 0 {
				continue // discard this version, as after a failed Apply
			}
			fork.table.Commit()
			now = fork
			if rnd.IntN(10) == 0 {
				before = append(before, now)
			}
			checkTable(t, &now)
		}
		for i := range before {
			checkTable(t, &before[i])
		}
		if t.Failed() {
			t.Fatalf("seed %d: the table differs from the reference map, see the errors above", seed)
		}
	}
}

// TestResumedBatchDoesNotModifyEarlierVersions grows and shrinks a table in batches that use
// Resume, with a commit after each change. The version at the end of each batch must never change.
func TestResumedBatchDoesNotModifyEarlierVersions(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	now := tableTwin{entries: map[string]int{}}
	var published []tableTwin
	for batch := range 20 {
		owner := new(Stamp)
		for range 1000 {
			k := fmt.Sprint(rnd.IntN(2000))
			trial := now.table // without Resume, Set copies the nodes
			trial.Set([]byte(k+"x"), -1)
			now.table.Resume(owner)
			if batch%10 < 4 {
				now.table.Set([]byte(k), batch)
				now.entries[k] = batch
			} else {
				now.table.Remove([]byte(k))
				delete(now.entries, k)
			}
			now.table.Commit()
		}
		published = append(published, tableTwin{now.table, maps.Clone(now.entries)})
	}
	for i := range published {
		checkTable(t, &published[i])
	}
}

// checkTable checks that the lookups and iterators of w.table agree with w.entries, and that its
// tree is well-formed.
func checkTable(t *testing.T, w *tableTwin) {
	t.Helper()
	keys := slices.Sorted(maps.Keys(w.entries))
	if w.table.N != len(keys) {
		t.Fatalf("N = %d, want %d", w.table.N, len(keys))
	}
	if k, v, ok := w.table.Min(); ok != (len(keys) > 0) || ok && (string(k) != keys[0] || v != w.entries[keys[0]]) {
		t.Fatalf("Min() = %q, %d, %t; want the first of %q with its value", k, v, ok, keys[:min(1, len(keys))])
	}
	for _, k := range keys {
		if v, ok := w.table.Get([]byte(k)); !ok || v != w.entries[k] {
			t.Fatalf("Get(%q) = %d, %t; want %d, true", k, v, ok, w.entries[k])
		}
	}
	for _, prefix := range []string{"", "a", "b1", "c00", "zz", "a3"} {
		var got []string
		for k, v := range w.table.Under([]byte(prefix)) {
			if v != w.entries[string(k)] {
				t.Fatalf("Under yields %q with the value %d, want %d", k, v, w.entries[string(k)])
			}
			got = append(got, string(k))
			if _, ok := w.table.Get(append(k[:len(k):len(k)], 'x')); ok {
				t.Fatalf("Get(%q + \"x\") found an entry, want none", k)
			}
		}
		want := slices.DeleteFunc(slices.Clone(keys), func(k string) bool { return !strings.HasPrefix(k, prefix) })
		if !slices.Equal(got, want) {
			t.Fatalf("Under(%q) = %q, want %q", prefix, got, want)
		}
	}
	for _, start := range []string{"", "a3", "b1", "c00x", "zz"} {
		var got []string
		for k := range w.table.From([]byte(start)) {
			got = append(got, string(k))
		}
		want := slices.DeleteFunc(slices.Clone(keys), func(k string) bool { return k < start })
		if !slices.Equal(got, want) {
			t.Fatalf("From(%q) = %q, want %q", start, got, want)
		}
	}
	for _, end := range []string{"a3", "b1", "c00x", "zz", ""} {
		var got []string
		k := []byte(end)
		if end == "" {
			k = nil
		}
		for k := range w.table.Before(k) {
			got = append(got, string(k))
		}
		slices.Reverse(got)
		want := slices.DeleteFunc(slices.Clone(keys), func(k string) bool { return end != "" && k >= end })
		if !slices.Equal(got, want) {
			t.Fatalf("Before(%q), reversed = %q, want %q", end, got, want)
		}
	}
	if w.table.Root != nil {
		checkNode(t, w.table.Root, nil, nil)
	}
}

// checkNode checks that the keys under n lie between from and to, that no node is empty or
// overfull, and that all leaves have the same depth. It returns that depth.
func checkNode(t *testing.T, n *node[int], from, to []byte) int {
	t.Helper()
	entries := n.keys.len()
	if entries == 0 || entries > fanout || entries != len(n.values)+len(n.children) {
		t.Fatalf("a node has %d keys, %d values and %d children; want 1 to %d keys, each with a value or a child", entries, len(n.values), len(n.children), fanout)
	}
	depth := 0
	for i := range entries {
		k := n.keys.at(i)
		if (i > 0 || n.children == nil) && (bytes.Compare(k, from) < 0 || to != nil && bytes.Compare(k, to) >= 0) {
			t.Fatalf("got key %q, want it in [%q, %q)", k, from, to)
		}
		if n.children == nil {
			continue
		}
		lo, hi := from, to
		if i > 0 {
			lo = k
		}
		if i+1 < entries {
			hi = n.keys.at(i + 1)
		}
		d := checkNode(t, n.children[i], lo, hi)
		if i > 0 && d != depth {
			t.Fatalf("sibling nodes have the depths %d and %d, want them equal", depth, d)
		}
		depth = d
	}
	return depth + 1
}

// TestRemoveMergesSparseNodes checks that a table has few nodes left after all but every thousandth
// entry are removed.
func TestRemoveMergesSparseNodes(t *testing.T) {
	var tab Table[int]
	for i := range 100_000 {
		tab.Set(NumberKey(uint64(i)), i)
	}
	for i := range 100_000 {
		if i%1000 != 0 {
			tab.Remove(NumberKey(uint64(i)))
		}
	}
	nodes := 0
	var count func(n *node[int])
	count = func(n *node[int]) {
		nodes++
		for _, c := range n.children {
			count(c)
		}
	}
	count(tab.Root)
	if tab.N != 100 || nodes > 60 {
		t.Errorf("got %d entries in %d nodes, want 100 entries in at most 60 nodes", tab.N, nodes)
	}
}
