package api_test

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
)

// rawCodec is a gRPC codec that sends a string as the encoded message and ignores responses.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	text, ok := v.(string)
	if !ok {
		return nil, fmt.Errorf("cannot send a %T", v)
	}
	return mem.BufferSlice{mem.SliceBuffer(text)}, nil
}

func (rawCodec) Unmarshal(mem.BufferSlice, any) error { return nil }

// field returns the protobuf wire encoding of a length-delimited field.
func field(num protowire.Number, value string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, num, protowire.BytesType), value))
}

// concatN concatenates the results of calling the given function with 0 through n-1.
func concatN(n int, one func(i int) string) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(one(i))
	}
	return b.String()
}

// host returns the i-th address of 10.0.0.0/8.
func host(i int) string { return fmt.Sprintf("10.%d.%d.%d", i>>16, i>>8&255, i&255) }

// heapPeak returns the maximum heap growth in bytes while f runs. It sets GOGC to 100, as on a
// node.
func heapPeak(f func()) int {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	runtime.GC()
	read := func() int {
		s := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
		metrics.Read(s)
		return int(s[0].Value.Uint64())
	}
	before, peak := read(), 0
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		t := time.NewTicker(time.Millisecond)
		defer t.Stop()
		for {
			select {
			case <-done:
				return
			case <-t.C:
				peak = max(peak, read())
			}
		}
	}()
	f()
	close(done)
	<-ended
	return max(peak, read()) - before
}
