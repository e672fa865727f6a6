package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"
)

// saveReplayInput writes the run's datagrams and inventories to dir, as input for `tidegate flows
// replay`.
func (r run) saveReplayInput(ctx context.Context, dir string) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	n := newNetwork(r)
	for _, capacity := range r.capacities {
		if err := os.WriteFile(filepath.Join(dir, "inventory-"+capacity+".yaml"), n.inventoryYAML(capacity), 0o600); err != nil {
			return err
		}
	}
	file, err := os.Create(filepath.Join(dir, "flows.pcap"))
	if err != nil {
		return err
	}
	return errors.Join(n.writePcap(ctx, file), file.Close())
}

// writePcap simulates the traffic and writes the exported datagrams to w, as a pcap of Ethernet
// frames addressed to 192.0.2.1:6343.
func (n *network) writePcap(ctx context.Context, w io.Writer) error {
	const collector = 192<<24 | 2<<8 | 1
	out := bufio.NewWriter(w)
	b := appendUint32s(nil, 0xa1b2c3d4, 2<<16|4, 0, 0, 65535, 1)
	_, err := out.Write(b) // A bufio.Writer returns this error again from each later write.
	write := func(router uint32, datagram []byte, now time.Time) {
		size := uint32(len(datagram))
		b = appendUint32s(b[:0], uint32(now.Unix()), uint32(now.Nanosecond()/1000), size+42, size+42)
		b = append(appendUint32s(b, 2<<24, 2<<8, 1), 8, 0)                             // Ethernet
		b = appendUint32s(b, 0x45<<24|(size+28), 0, 64<<24|udp<<16, router, collector) // IP
		b = appendUint32s(b, 50000<<16|6343, (size+8)<<16)                             // UDP
		b = append(b, datagram...)
		_, err = out.Write(b)
	}
	if err := n.simulate(ctx, write, func(int, time.Time) error { return err }); err != nil {
		return err
	}
	return out.Flush()
}
