package bench_test

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

// cpuTicks is the total time of all processors since boot, and the part of it that the hypervisor
// gave to other virtual machines.
type cpuTicks struct{ all, stolen float64 }

func readTicks(b *testing.B) (t cpuTicks) {
	b.Helper()
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		b.Fatal(err)
	}
	for _, field := range strings.Fields(string(text))[1:9] {
		// The last of these fields is the steal time.
		n, err := strconv.ParseFloat(field, 64)
		if err != nil {
			b.Fatal(err)
		}
		t = cpuTicks{all: t.all + n, stolen: n}
	}
	return t
}

// steal returns the mean steal time over all readings and the maximum between two consecutive ones,
// in percent.
func steal(readings []cpuTicks) (mean, most float64) {
	between := func(a, b cpuTicks) float64 { return 100 * (b.stolen - a.stolen) / max(1, b.all-a.all) }
	for i := range len(readings) - 1 {
		most = max(most, between(readings[i], readings[i+1]))
	}
	return between(readings[0], readings[len(readings)-1]), most
}
