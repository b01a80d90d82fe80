UPDATE walbraid.version SET version = 6, installed = now();
