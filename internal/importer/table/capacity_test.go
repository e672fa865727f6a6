package table

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// TestReadParsesCapacityNotations checks capacities with decimal marks, thousands separators,
// Ethernet names and link bundles. Each "|" separates the cells of one column. An ambiguous cell
// must be ignored with a warning.
func TestReadParsesCapacityNotations(t *testing.T) {
	// The field want lists the capacities that are accepted. A cell such as "1.000" may mean 1 or
	// 1000, and is accepted only if the other cells show which mark the column uses for decimals.
	for _, row := range []struct{ title, cells, want string }{
		{"Capacity (Mbps)", "1.000|1,000|100", "100Mbps"},
		{"Capacity (Mbps)", "1.000|2,5|2,048", "1Gbps 2.5Mbps 2048kbps"},
		{"Capacity (Mbps)", "1,000|2.5|2.048", "1Gbps 2.5Mbps 2048kbps"},
		{"Capacity (kbps)", "10.000|1.000.000", "10Mbps 1Gbps"},
		{"Capacity (Mbps)", "1.000|2,5|3.5", "2.5Mbps 3.5Mbps"},
		{"Capacity", "1.000 Mbit/s|500 Mbps|2x1.000M", "500Mbps"},
		{"Capacity", "10 GB|100MB|10 Gb|1 GB/s", "10Gbps 8Gbps"},
		{"Capacity (bit/s)", "10 GB", "10Gbps"},
		{"Capacity", "10 Gig|1 Gigabit|40G Ethernet|100GBASE-LR4", "10Gbps 1Gbps 40Gbps 100Gbps"},
		{"Capacity（Ｍｂｉｔ/s）", "１０００|２．５", "1Gbps 2.5Mbps"},
		{"Capacity", "10GBASE-LX4|10gbase-cx4|1GBASE-BX10|10GBASE-LRx2|10GBASE-Tx4|10GBASE-LX4 x 2", "10Gbps 10Gbps 1Gbps 20Gbps 40Gbps 20Gbps"},
		{"Capacity", "100GBASE-LR4x2|2x100GBASE-LR4", "200Gbps 200Gbps"},
		{"Capacity", "10GE|100 GbE|2.5GigE|2x10G|4 × 10GE|10G x 3|2x10", "10Gbps 100Gbps 2.5Gbps 20Gbps 40Gbps 30Gbps"},
	} {
		file := "ID;Prefix;" + row.title + "\n"
		cells := strings.Split(row.cells, "|")
		for i, text := range cells {
			file += fmt.Sprintf("c%d;203.0.113.%d/28;%s\n", i, 16*i, text)
		}
		text, wrong, doubts := importYAML(t, []byte(file), nil)
		got := regexp.MustCompile(`[0-9.]+[kMGT]bps`).FindAllString(text, -1)
		if strings.Join(got, " ") != row.want || len(got)+strings.Count(doubts, "value ignored") != len(cells) {
			t.Errorf("column %q, cells %q: got %q, want %q and a warning for each omitted cell\n%s%s", row.title, row.cells, got, row.want, wrong, doubts)
		}
	}
}
