import { Sparkles } from 'lucide-react';

export const Logo = () => (
  <span className="logo">
    <Sparkles />
  </span>
);
