package ring

import "strings"

// Slots is how many hash slots Redis Cluster divides its keys into.
const Slots = 16384

// SlotPrefix begins the limit name of a bucket whose partition follows from the Redis hash slot of its key. Its spaces
// keep it from clashing with a configured name. It is stored and sent to other nodes, so it must not change.
const SlotPrefix = "redis slots "

// crcTable is the lookup table for CRC-16/XMODEM, which Redis Cluster uses for hash slots.
var crcTable = func() (table [256]uint16) {
	for i := range table {
		crc := uint16(i) << 8
		for range 8 {
			crc = crc<<1 ^ 0x1021*(crc>>15)
		}
		table[i] = crc
	}
	return table
}()

// Slot returns the hash slot of a key, as Redis Cluster defines it. Of a key with a hash tag, such as {user:1}:posts, only the
// tag counts.
func Slot(key string) int {
	if _, rest, ok := strings.Cut(key, "{"); ok {
		if tag, _, ok := strings.Cut(rest, "}"); ok && tag != "" {
			key = tag
		}
	}
	var crc uint16
	for i := range len(key) {
		crc = crc<<8 ^ crcTable[byte(crc>>8)^key[i]]
	}
	return int(crc % Slots)
}

// OfSlot returns the partition of a hash slot. A partition has four or five consecutive slots, so the slot map that
// Redis clients fetch needs few ranges.
func OfSlot(slot int) int { return slot * Partitions / Slots }
