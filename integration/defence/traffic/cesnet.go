package traffic

import (
	"compress/gzip"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
)

const (
	// peakMbps is the inbound rate at which a ten-minute slot of a host counts as a peak.
	peakMbps = 100
	// The data set has no capacities, sampling rates or ports, so these values are assumptions.
	cesnetLineMbps = 1000
	cesnetSampling = 1000
	cesnetPort     = 443
	flowsPerPeer   = 2
	// Control is the name of the scenario with an injected flood, which proves that the detector
	// was active.
	Control = "control"
)

// slot holds the inbound traffic of one host during ten minutes.
type slot struct{ host, number, mbps, pps, tcpPercent, peers float64 }

// peak describes a series of consecutive ten-minute slots at or above peakMbps. It holds the
// busiest slot of the series, and the last slot before the series.
type peak struct{ before, top slot }

// LoadCESNET returns a scenario for each peak in an extract of CESNET-TimeSeries24, followed by the
// Control scenario.
func LoadCESNET(path string, options Options) ([]*Scenario, error) {
	slots, err := readSlots(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	peaks := findPeaks(slots)
	if len(peaks) == 0 || len(peaks) >= maxScenarios {
		return nil, fmt.Errorf("%s has %d peaks, not 1 to %d", path, len(peaks), maxScenarios-1)
	}
	var scenarios []*Scenario
	add := func(name string, usual slot, spec scenarioSpec) error {
		spec.Sampling = cesnetSampling
		victim := victimSpec{LineMbps: cesnetLineMbps, Usual: usual.streamTables("usual")}
		scenario, err := newScenario(name, spec, victim, len(scenarios)+1, options)
		scenarios = append(scenarios, scenario)
		return err
	}
	for _, p := range peaks {
		rise := p.top
		rise.mbps -= p.before.mbps
		rise.pps -= p.before.pps
		rise.peers -= p.before.peers
		name := fmt.Sprintf("host-%.0f-slot-%.0f", p.top.host, p.top.number)
		err = errors.Join(err, add(name, p.before, scenarioSpec{Surge: rise.streamTables("peak")}))
	}
	err = errors.Join(err, add(Control, peaks[0].before, scenarioSpec{
		Attack:    []table{{"vector": "snmp", "mbps": 3 * cesnetLineMbps, "proto": "udp", "sport": 161, "len": "700-1400", "peers": 2000}},
		Reference: []referenceSpec{{Match: "proto udp sport 161"}},
	}))
	return scenarios, err
}

// streamTables returns the scenario keys of a TCP and a UDP stream that together have the slot's
// rate and mean packet length. The argument name becomes part of the service names, which seed the
// peers' addresses.
func (s slot) streamTables(name string) (streams []table) {
	const (
		shortest  = 60   // bytes, enough for the headers
		leastMbps = 0.01 // minimum rate for a nearly idle slot
	)
	length := min(max(s.mbps*1e6/8/max(s.pps, 1), shortest), mtu)
	for i, percent := range []float64{s.tcpPercent, 100 - s.tcpPercent} {
		if percent <= 0 {
			continue
		}
		protocol := []string{"tcp", "udp"}[i]
		peers := max(int(s.peers), 1)
		streams = append(streams, table{
			"service": name + "-" + protocol, "proto": protocol, "mbps": max(s.mbps*percent/100, leastMbps),
			"sport": cesnetPort, "len": int(length), "peers": peers, "flows": flowsPerPeer * peers, "life": 600,
		})
	}
	return streams
}

func findPeaks(slots []slot) (peaks []peak) {
	inPeak := false
	for i := 1; i < len(slots); i++ {
		before := slots[i-1]
		now := slots[i]
		switch {
		case now.host != before.host || now.mbps < peakMbps:
			inPeak = false
		case !inPeak:
			inPeak = true
			peaks = append(peaks, peak{before, now})
		case now.mbps > peaks[len(peaks)-1].top.mbps:
			peaks[len(peaks)-1].top = now
		}
	}
	return peaks
}

func readSlots(path string) (slots []slot, err error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // only read
	plain, err := gzip.NewReader(file)
	if err != nil {
		return nil, err
	}
	rows := csv.NewReader(plain)
	columns := []string{"host", "slot", "in_mbps", "in_pps", "out_pps", "tcp_percent", "peers"}
	head, err := rows.Read()
	if err != nil || !slices.Equal(head, columns) {
		return nil, fmt.Errorf("its columns are not %v", columns)
	}
	for {
		row, err := rows.Read()
		if errors.Is(err, io.EOF) {
			return slots, nil
		}
		if err != nil {
			return nil, err
		}
		values := make([]float64, len(row))
		for i, cell := range row {
			values[i], err = strconv.ParseFloat(cell, 64)
			if err != nil {
				return nil, err
			}
		}
		slots = append(slots, slot{values[0], values[1], values[2], values[3], values[5], values[6]})
	}
}
