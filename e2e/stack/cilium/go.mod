module quorate.test/cilium

go 1.27.0

require github.com/cilium/cilium v1.19.12
