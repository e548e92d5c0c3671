// Tests that contended statements always make progress.
import { testMixes } from '../lib/contention.js';

testMixes();
