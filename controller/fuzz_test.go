package controller

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/controller/internal/codec"
)

// FuzzUnpack checks that every entry that Unpack accepts survives a round trip unchanged, and does
// not make the FSM panic.
func FuzzUnpack(f *testing.F) {
	p, err := codec.NewPacker()
	if err != nil {
		f.Fatal(err)
	}
	for _, name := range goldenLogs() {
		text, err := os.ReadFile(filepath.Join("testdata", name+".log"))
		if err != nil {
			f.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if _, hexed, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
				if data, err := hex.DecodeString(hexed); err == nil {
					f.Add(data)
				}
			}
		}
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		env, err := p.Unpack(data)
		if err != nil {
			return
		}
		var items [][]byte
		for _, it := range env.Items {
			b, err := codec.PackItem(it)
			if err != nil {
				t.Fatalf("PackItem of an unpacked item = %v, want nil", err)
			}
			items = append(items, b)
		}
		again, err := p.Pack(env.Base, env.At, items)
		if errors.Is(err, ErrTooLarge) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		env2, err := p.Unpack(again)
		if err != nil {
			t.Fatal(err)
		}
		b2, err := packItems(env2.Items)
		if err != nil || !reflect.DeepEqual(items, b2) {
			t.Fatalf("items differ after a round trip (error %v), want them unchanged", err)
		}
		fsm := testFSM(t)
		fsm.Apply(&raft.Log{Index: 1, Data: data}) // must not panic
	})
}

func packItems(items []codec.Item) (out [][]byte, err error) {
	for _, it := range items {
		b, err := codec.PackItem(it)
		if err != nil {
			return nil, err
		}
		out = append(out, b)
	}
	return out, nil
}

// FuzzSnapshot checks that no input makes ReadSnapshot panic or hang, and that an accepted snapshot
// can be written again.
func FuzzSnapshot(f *testing.F) {
	snap, err := os.ReadFile(filepath.Join("testdata", "level1.snapshot"))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(snap)
	f.Add(snap[:len(snap)/2])
	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := codec.ReadSnapshot(bytes.NewReader(data))
		if err == nil {
			var b bytes.Buffer
			if err := codec.WriteSnapshot(&b, s, nil); err != nil {
				t.Fatalf("WriteSnapshot of an accepted snapshot = %v, want nil", err)
			}
		}
	})
}
